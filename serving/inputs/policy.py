"""The serving policy of a model: its tier, deadline and fallback."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any

from tondo.features.durations import MILLISECOND, SECOND

TIERS = (1, 2, 3, 4)
DEFAULT_TIER = 3
_BUDGETS = {1: SECOND, 2: 2 * SECOND, 3: 5 * SECOND, 4: 30 * SECOND}
"""The default deadlines. They are long enough for batches and for loading a model."""


@dataclass(frozen=True, slots=True)
class ServingPolicy:
    """The policy of one model, by its public name.

    If ``deadline_us`` is 0, the tier's deadline applies. If the model cannot answer, the model
    ``fallback`` does. If there is none or it fails too, the ``constant`` is returned. Answers that
    take longer than ``late_us`` count as late. If several models answer together, ``chain`` says
    how, as data.
    """

    model: str
    family: str = ""
    tier: int = DEFAULT_TIER
    deadline_us: int = 0
    fallback: str = ""
    constant: float | None = None
    late_us: int = 50 * MILLISECOND
    chain: Mapping[str, Any] | None = None

    @property
    def budget_us(self) -> int:
        """The time for requests that do not set their own deadline."""
        return self.deadline_us or _BUDGETS[self.tier]

    @property
    def is_default(self) -> bool:
        """Whether the policy has only default values."""
        return self == ServingPolicy(self.model, self.family)

    @property
    def has_fallback(self) -> bool:
        """Whether the model has a fallback."""
        return bool(self.fallback) or self.constant is not None


Policies = Mapping[str, ServingPolicy]
NO_POLICIES: Policies = {}


def by_model(policies: Iterable[ServingPolicy]) -> Policies:
    """The policies by model name."""
    return {policy.model: policy for policy in policies}
