"""When a model gets dedicated replicas, and how it moves to them and back: pure functions.

It moves one stage at a time, so that some replica always answers: dedicated replicas get requests
only when they are ready, and stop only when they no longer get requests.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field
from enum import IntEnum

from tondo.app.catalog.deployment_status import APART
from tondo.features.durations import MINUTE, SECOND
from tondo.serving.capacity.dedicated_replicas import LEAVING, NOTHING, Needs, Own

GRADUATES, RETURNS = 0.5, 0.1
"""Shares of its replicas' time above which a model gets dedicated ones, and below which not."""
GRADUATES_AFTER, RETURNS_AFTER = 3 * MINUTE, 15 * MINUTE
_LOOKS = 20 * SECOND


class Stage(IntEnum):
    """The stage of a model's dedicated replicas: none, running without requests, and serving."""

    NONE = 0
    THERE = 1
    ASKED = 2


def next_stage(is_wanted: bool, own: Own | None, needs: Needs = NOTHING) -> Stage | None:
    """The next stage of a model's dedicated replicas; None if there is nothing to do but wait.

    Those that were started for other ``needs`` end first.
    """
    if own is None:
        return Stage.THERE if is_wanted else None
    is_wanted = is_wanted and own.needs == needs
    if own.state == LEAVING:
        return None
    if own.is_asked:
        return None if is_wanted and not own.has_failed else Stage.THERE
    if not is_wanted:
        return Stage.NONE
    return Stage.ASKED if own.is_ready else None


def served_by(is_wanted: bool, own: Own | None) -> str:
    """Says where a model is served; empty if it only has shared replicas."""
    if own is None:
        return "the shared replicas answer; its own are about to start" if is_wanted else ""
    if own.is_asked:
        return APART
    if not is_wanted:
        return "the shared replicas answer; its own are stopping"
    return f"the shared replicas answer until its own are ready ({own.state.lower()})"


@dataclass(frozen=True, slots=True)
class Work:
    """The busy time (µs) of each model up to ``at``, and the number of replicas for each.

    Shared replicas, those of a tier and dedicated ones all have the same number.
    """

    at: int
    replicas: int
    by_model: Mapping[str, int] = field(default_factory=dict)

    def share_since(self, before: Work, model: str) -> float:
        """The share of its replicas' time that one model took since then.

        A replaced replica counts from 0 again, so the share may be too low.
        """
        had = (self.at - before.at) * self.replicas
        took = self.by_model.get(model, 0) - before.by_model.get(model, 0)
        return max(took, 0) / had if had > 0 else 0.0


@dataclass(frozen=True, slots=True)
class Weight:
    """Whether a model is busy enough for dedicated replicas.

    ``since`` is when (µs) its load began to contradict that, 0 if it does not.
    """

    is_heavy: bool = False
    since: int = 0


def weighed(before: Weight, share: float, now: int) -> Weight:
    """The weight after another measurement; it changes only after minutes of contrary load."""
    if not (share < RETURNS if before.is_heavy else share > GRADUATES):
        return Weight(before.is_heavy)
    since, patience = before.since or now, RETURNS_AFTER if before.is_heavy else GRADUATES_AFTER
    if now - since >= patience:
        return Weight(not before.is_heavy)
    return Weight(before.is_heavy, since)


class Scales:
    """Tracks the weight of each model with ``replicas: auto``.

    It is not stored: after a restart, a model with dedicated replicas counts as heavy.
    """

    def __init__(self) -> None:
        self._last: Work | None = None
        self._weights: dict[str, Weight] = {}

    def own(self, replicas: Mapping[str, str], there: Collection[str] | None) -> frozenset[str]:
        """The models that should have dedicated replicas, according to their specs.

        ``there`` are those that have some, None if they are not known.
        """
        if there is not None:
            autos = [model for model, whose in replicas.items() if whose == "auto"]
            self._weights = {m: self._weights.get(m, Weight(m in there)) for m in autos}
        heavy = {model for model, weight in self._weights.items() if weight.is_heavy}
        return frozenset(heavy | {model for model, whose in replicas.items() if whose == "own"})

    def weigh(self, measured: Callable[[], Work | None], now: int) -> None:
        """Measures the load of the ``auto`` models again, if it is time to."""
        last = self._last
        if not self._weights or (last is not None and now - last.at < _LOOKS):
            return
        work = measured()
        if last is not None and work is not None:
            self._weights = {
                model: weighed(weight, work.share_since(last, model), work.at)
                for model, weight in self._weights.items()
            }
        self._last = work or last
