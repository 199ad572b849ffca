"""A response cache, isolated per project."""

from tondo.genai_gateway.caching.cache import AnswerCache, CacheKey, MemoryCache

__all__ = ["AnswerCache", "CacheKey", "MemoryCache"]
