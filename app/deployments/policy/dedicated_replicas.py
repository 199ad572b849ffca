"""Pure functions that move a model between shared and dedicated replicas.

A model moves one stage at a time so that it stays available: dedicated replicas get traffic only
once they are ready, and stop only after their traffic is removed.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field
from enum import IntEnum

from tondo.app.catalog.deployment_status import DEDICATED_REPLICAS_READY
from tondo.features.durations import MINUTE, SECOND
from tondo.serving.capacity.dedicated_replicas import LEAVING, NO_RESOURCES, Needs, Own

HIGH_LOAD, LOW_LOAD = 0.5, 0.1
"""The utilization above which a model gets dedicated replicas, and below which it loses them."""
HIGH_LOAD_DELAY, LOW_LOAD_DELAY = 3 * MINUTE, 15 * MINUTE
_POLL_INTERVAL = 20 * SECOND


class Stage(IntEnum):
    """The stage of a model's dedicated replicas: none, running without requests, and serving."""

    NONE = 0
    THERE = 1
    ASKED = 2


def next_stage(is_wanted: bool, dedicated: Own | None, needs: Needs = NO_RESOURCES) -> Stage | None:
    """The next stage of a model's dedicated replicas; None if there is nothing to do but wait.

    Replicas that were started with different ``needs`` are stopped first.
    """
    if dedicated is None:
        return Stage.THERE if is_wanted else None
    is_wanted = is_wanted and dedicated.needs == needs
    if dedicated.state == LEAVING:
        return None
    if dedicated.is_asked:
        return None if is_wanted and not dedicated.has_failed else Stage.THERE
    if not is_wanted:
        return Stage.NONE
    return Stage.ASKED if dedicated.is_ready else None


def served_by(is_wanted: bool, dedicated: Own | None) -> str:
    """Says where a model is served; empty if it only has shared replicas."""
    if dedicated is None:
        return "on shared replicas; dedicated replicas are about to start" if is_wanted else ""
    if dedicated.is_asked:
        return DEDICATED_REPLICAS_READY
    if not is_wanted:
        return "on shared replicas; dedicated replicas are stopping"
    return f"on shared replicas until dedicated replicas are ready ({dedicated.state.lower()})"


@dataclass(frozen=True, slots=True)
class LoadSample:
    """The busy time (µs) of each model up to ``at``, and the number of replicas for each.

    The replica count is the same for shared, per-tier and dedicated replicas.
    """

    at: int
    replicas: int
    by_model: Mapping[str, int] = field(default_factory=dict)

    def share_since(self, before: LoadSample, model: str) -> float:
        """Returns the fraction of replica time that a model has used since ``before``.

        A replaced replica counts from 0 again, so the share may be too low.
        """
        capacity = (self.at - before.at) * self.replicas
        busy_time = self.by_model.get(model, 0) - before.by_model.get(model, 0)
        return max(busy_time, 0) / capacity if capacity > 0 else 0.0


@dataclass(frozen=True, slots=True)
class LoadState:
    """Whether a model is busy enough for dedicated replicas.

    ``since`` is when (µs) its load crossed the threshold for switching, or 0 if it has not.
    """

    is_heavy: bool = False
    since: int = 0


def update_load_state(before: LoadState, utilization: float, now: int) -> LoadState:
    """Applies a measurement. The state flips only after minutes beyond the threshold."""
    if not (utilization < LOW_LOAD if before.is_heavy else utilization > HIGH_LOAD):
        return LoadState(before.is_heavy)
    since, delay = before.since or now, LOW_LOAD_DELAY if before.is_heavy else HIGH_LOAD_DELAY
    if now - since >= delay:
        return LoadState(not before.is_heavy)
    return LoadState(before.is_heavy, since)


class LoadTracker:
    """Tracks the load of each model with ``replicas: auto``.

    It is not stored: after a restart, a model with dedicated replicas counts as heavy.
    """

    def __init__(self) -> None:
        self._last: LoadSample | None = None
        self._weights: dict[str, LoadState] = {}

    def own(self, replicas: Mapping[str, str], existing: Collection[str] | None) -> frozenset[str]:
        """The models that should have dedicated replicas, according to their specs.

        ``existing`` lists the models that already have them, or is None if that is unknown.
        """
        if existing is not None:
            autos = [model for model, mode in replicas.items() if mode == "auto"]
            self._weights = {m: self._weights.get(m, LoadState(m in existing)) for m in autos}
        heavy = {model for model, weight in self._weights.items() if weight.is_heavy}
        return frozenset(heavy | {model for model, mode in replicas.items() if mode == "own"})

    def weigh(self, measure: Callable[[], LoadSample | None], now: int) -> None:
        """Measures the load of the ``auto`` models again, if it is time to."""
        last = self._last
        if not self._weights or (last is not None and now - last.at < _POLL_INTERVAL):
            return
        work = measure()
        if last is not None and work is not None:
            self._weights = {
                model: update_load_state(weight, work.share_since(last, model), work.at)
                for model, weight in self._weights.items()
            }
        self._last = work or last
