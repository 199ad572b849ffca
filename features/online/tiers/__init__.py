"""Caches between replicas and a server, each with the interface of the store behind it."""

from tondo.features.online.tiers.breaker import GuardedReads, TimelyReads
from tondo.features.online.tiers.cached import CachedReads, CacheTier, MemoryTier, shared_life
from tondo.features.system.breaker import Breaker

__all__ = [
    "Breaker",
    "CacheTier",
    "CachedReads",
    "GuardedReads",
    "MemoryTier",
    "TimelyReads",
    "shared_life",
]
