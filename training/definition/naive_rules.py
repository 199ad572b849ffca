"""The ``NaiveRules`` definition: which earlier labels a naive rule may use."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import timedelta
from typing import Any

from tondo.features.values.checks import set_fields, validate_duration
from tondo.training.definition.argument_types import check_fields

NAIVE_KINDS = ("probability", "value")
"""The output types that naive rules can predict."""


@dataclass(frozen=True, slots=True)
class NaiveRules:
    """Configures the naive baselines of ``Gates(naive=…)``, such as "the same as yesterday".

    For example: ``NaiveRules(entities=["user_id", ("store", "item")], lag=days(1))``.

    Args:
        entities: The keys to try, each a spine column or a tuple of them. The key ``()`` treats
            all rows as one series. Defaults to the ``Label``'s key, or else to the feature
            service's keys, each alone and all together.
        lag: The forecast horizon. A label counts if it was known more than this long before a
            row's time. Defaults to the feature service's ``lag``, but is required if the spine
            does not say when its labels become known.
    """

    entities: tuple[str | tuple[str, ...], ...] = ()
    lag: int | timedelta | None = None

    def __post_init__(self) -> None:
        check_fields(self, lag=Any)
        keys = ((key,) if isinstance(key, str) else tuple(key) for key in self.entities)
        lag = validate_duration("NaiveRules", "lag", self.lag, least=0)
        set_fields(self, entities=tuple(keys), lag=lag)
