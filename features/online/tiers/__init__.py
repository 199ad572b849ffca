"""Cache, circuit breaker and deadline wrappers for online store reads."""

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
