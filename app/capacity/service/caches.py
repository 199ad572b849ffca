"""What caches with a time to live hold and answer, if requests arrive at random."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, Self

import numpy as np
import numpy.typing as npt

Array = npt.NDArray[np.float64]
_SINGLE, _GROUPS = 10_000, 2_000


def kept(rates: Array, life_s: Any) -> Array:
    """The probability that a cache has an entity that is asked for at this rate (1/s).

    A read keeps it for ``life_s``; then it is gone until the next one: λT ÷ (1 + λT).
    """
    expected = rates * life_s
    probabilities: Array = expected / (1 + expected)
    return probabilities


@dataclass(frozen=True, slots=True)
class Popularity:
    """Entities in groups of about equal popularity, so that a billion of them fit into memory.

    ``shares`` are those of one entity of each group in all requests, ``counts`` the group's size.
    """

    shares: Array
    counts: Array

    @classmethod
    def zipf(cls, entities: int, exponent: float) -> Self:
        """The n-th entity is asked for n^-exponent times as often as the first one."""
        singles = np.arange(1, min(entities, _SINGLE) + 1, dtype=float)
        ends = np.geomspace(_SINGLE, max(entities, _SINGLE), _GROUPS).round()
        edges = np.unique(ends) + 0.5
        counts = np.diff(edges)
        sums = _integral(edges[1:], exponent) - _integral(edges[:-1], exponent)
        weights = np.concatenate([singles**-exponent, sums / counts])
        counts = np.concatenate([np.ones_like(singles), counts])
        return cls(weights / (weights * counts).sum(), counts)

    def hit_rate(self, rate: float, life_s: float) -> float:
        """The share of so many requests per second that a cache answers."""
        return float((self.counts * self.shares * kept(self.shares * rate, life_s)).sum())

    def held(self, rate: float, life_s: float) -> float:
        """The number of entities in the cache."""
        return float((self.counts * kept(self.shares * rate, life_s)).sum())


def _integral(end: Array, exponent: float) -> Array:
    """That of x^-exponent, up to a constant."""
    if exponent == 1:
        return np.log(end)
    integral: Array = end ** (1 - exponent) / (1 - exponent)
    return integral
