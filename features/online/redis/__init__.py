"""The Redis online store, the only part of ``features.online`` that uses the Redis client."""

from tondo.features.online.redis.cache import RedisTier
from tondo.features.online.redis.connection import RedisOptions, connect, connect_cluster
from tondo.features.online.redis.sentinel import Sentinels
from tondo.features.online.redis.store import RedisStore

__all__ = ["RedisOptions", "RedisStore", "RedisTier", "Sentinels", "connect", "connect_cluster"]
