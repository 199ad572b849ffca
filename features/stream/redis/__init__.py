"""An event log backed by Redis Streams."""

from tondo.features.stream.redis.log import RedisLog

__all__ = ["RedisLog"]
