"""The serving policy of a model: its tier, deadline and fallback."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import asdict, dataclass
from typing import Any

from tondo.features.durations import MILLISECOND, SECOND

TIERS = (1, 2, 3, 4)
DEFAULT_TIER = 3
_TIMEOUT_BY_TIER = {1: SECOND, 2: 2 * SECOND, 3: 5 * SECOND, 4: 30 * SECOND}
"""The default deadlines. They are long enough for batches and for loading a model."""


@dataclass(frozen=True, slots=True)
class ServingPolicy:
    """The serving policy of one model, identified by its public name.

    If ``deadline_us`` is 0, the tier's default applies. If the model fails, the ``fallback`` model
    is tried, and then ``constant`` is returned. Responses slower than ``late_us`` count as late.
    ``chain`` is the serialized definition of a model chain. A model that ``needs_gpu`` is scored
    only on its dedicated replicas. If it ``scales_to_zero``, replicas record the demand for those.
    """

    model: str
    family: str = ""
    tier: int = DEFAULT_TIER
    deadline_us: int = 0
    fallback: str = ""
    constant: float | None = None
    late_us: int = 50 * MILLISECOND
    chain: Mapping[str, Any] | None = None
    needs_gpu: bool = False
    scales_to_zero: bool = False

    def data(self) -> dict[str, Any]:
        """Converts the policy to JSON data. Fields that older replicas lack appear only if set."""
        optional_fields = ("needs_gpu", "scales_to_zero")
        return {n: value for n, value in asdict(self).items() if value or n not in optional_fields}

    @property
    def budget_us(self) -> int:
        """The default request timeout in µs."""
        return self.deadline_us or _TIMEOUT_BY_TIER[self.tier]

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


def index_by_model(policies: Iterable[ServingPolicy]) -> Policies:
    """Indexes policies by model name."""
    return {policy.model: policy for policy in policies}
