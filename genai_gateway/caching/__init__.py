"""A response cache, isolated per project."""

from tondo.genai_gateway.caching.cache import CacheKey, MemoryCache

__all__ = ["CacheKey", "MemoryCache"]
