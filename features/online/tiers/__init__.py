"""Cache, batching, circuit breaker and deadline wrappers for online store reads."""

from tondo.features.online.tiers.batched import BatchedReads, BatchedTier
from tondo.features.online.tiers.breaker import DeadlineReads, GuardedReads
from tondo.features.online.tiers.cached import CachedReads, CacheTier, MemoryTier, shared_cache_ttl
from tondo.features.system.breaker import Breaker

__all__ = [
    "BatchedReads",
    "BatchedTier",
    "Breaker",
    "CacheTier",
    "CachedReads",
    "DeadlineReads",
    "GuardedReads",
    "MemoryTier",
    "shared_cache_ttl",
]
