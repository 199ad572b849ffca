"""Models the size and hit rate of TTL caches under random request arrivals."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, Self

import numpy as np
import numpy.typing as npt

from tondo.features.values.distinct import sorted_distinct

Array = npt.NDArray[np.float64]
_UNGROUPED_ENTITIES, _BUCKET_COUNT = 10_000, 2_000


def hit_probability(rates: Array, ttl_s: Any) -> Array:
    """Returns the probability that an entity is cached, given its request rate (1/s).

    An entry expires after ``ttl_s`` and is reloaded by the next read: λT ÷ (1 + λT).
    """
    expected_requests = rates * ttl_s
    probabilities: Array = expected_requests / (1 + expected_requests)
    return probabilities


@dataclass(frozen=True, slots=True)
class PopularityDistribution:
    """An entity popularity distribution, bucketed so that it scales to billions of entities.

    For each bucket, ``shares`` is the fraction of requests per entity and ``counts`` is the number
    of entities.
    """

    shares: Array
    counts: Array

    @classmethod
    def zipf(cls, entities: int, exponent: float) -> Self:
        """Builds a distribution in which the n-th entity has weight n^-exponent."""
        ungrouped_ranks = np.arange(1, min(entities, _UNGROUPED_ENTITIES) + 1, dtype=float)
        bucket_ends = np.geomspace(
            _UNGROUPED_ENTITIES, max(entities, _UNGROUPED_ENTITIES), _BUCKET_COUNT
        ).round()
        edges = sorted_distinct(bucket_ends) + 0.5
        counts = np.diff(edges)
        bucket_weights = _power_antiderivative(edges[1:], exponent) - _power_antiderivative(
            edges[:-1], exponent
        )
        weights = np.concatenate([ungrouped_ranks**-exponent, bucket_weights / counts])
        counts = np.concatenate([np.ones_like(ungrouped_ranks), counts])
        return cls(weights / (weights * counts).sum(), counts)

    def hit_rate(self, rate: float, ttl_s: float) -> float:
        """Returns the cache hit rate at ``rate`` requests per second."""
        return float((self.counts * self.shares * hit_probability(self.shares * rate, ttl_s)).sum())

    def held(self, rate: float, ttl_s: float) -> float:
        """Returns the expected number of cached entities at ``rate`` requests per second."""
        return float((self.counts * hit_probability(self.shares * rate, ttl_s)).sum())


def _power_antiderivative(end: Array, exponent: float) -> Array:
    """Evaluates the antiderivative of x^-exponent at ``end``."""
    if exponent == 1:
        return np.log(end)
    integral: Array = end ** (1 - exponent) / (1 - exponent)
    return integral
