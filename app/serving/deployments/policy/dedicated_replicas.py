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
from tondo.serving.capacity.dedicated_replicas import (
    DEFAULT_LIMITS,
    DELETING,
    NO_RESOURCES,
    DedicatedAppStatus,
    ReplicaLimits,
    ReplicaResources,
)

HIGH_LOAD, LOW_LOAD = 0.5, 0.1
"""Utilization thresholds for moving a model to dedicated replicas and back to shared replicas."""
HIGH_LOAD_DELAY, LOW_LOAD_DELAY = 3 * MINUTE, 15 * MINUTE
_POLL_INTERVAL = 20 * SECOND


class ReplicaStage(IntEnum):
    """The lifecycle stage of a model's dedicated replicas: absent, on standby, or serving."""

    NONE = 0
    THERE = 1
    ASKED = 2


def next_stage(
    should_run: bool,
    app_status: DedicatedAppStatus | None,
    requirements: ReplicaResources = NO_RESOURCES,
    limits: ReplicaLimits = DEFAULT_LIMITS,
) -> ReplicaStage | None:
    """Returns the next stage for a model's dedicated replicas, or None if no change is due.

    Replicas that were started with different requirements are stopped first. New limits are
    applied in place, by repeating the current stage.
    """
    if app_status is None:
        return ReplicaStage.THERE if should_run else None
    if should_run and not app_status.is_configured:
        return None
    should_run = should_run and app_status.needs == requirements
    if app_status.state == DELETING:
        return None
    if should_run and app_status.limits != limits:
        return ReplicaStage.ASKED if app_status.is_asked else ReplicaStage.THERE
    if app_status.is_asked:
        return None if should_run and not app_status.has_failed else ReplicaStage.THERE
    if not should_run:
        return ReplicaStage.NONE
    return ReplicaStage.ASKED if app_status.is_ready else None


def describe_placement(
    should_run: bool,
    app_status: DedicatedAppStatus | None,
    *,
    is_idle: bool = False,
    waits_for_gpu: bool = False,
) -> str:
    """Describes which replicas serve a model. Returns "" if it only uses shared replicas."""
    if app_status is not None and app_status.is_asked:
        return DEDICATED_REPLICAS_READY
    if is_idle:
        return "scaled to zero; the next request starts a dedicated replica"
    meanwhile = "requests wait or get the fallback" if waits_for_gpu else "on shared replicas"
    if app_status is None:
        return f"{meanwhile}; dedicated replicas are about to start" if should_run else ""
    if not should_run:
        return f"{meanwhile}; dedicated replicas are stopping"
    details = "; ".join(filter(None, (app_status.state.lower(), app_status.needs.describe())))
    return f"{meanwhile} until dedicated replicas are ready ({details})"


@dataclass(frozen=True, slots=True)
class LoadSample:
    """A snapshot of each model's cumulative busy time (µs) and the replica count.

    The replica count is the same for shared, per-tier and dedicated replicas.
    """

    at: int
    replicas: int
    by_model: Mapping[str, int] = field(default_factory=dict)

    def utilization_since(self, baseline: LoadSample, model: str) -> float:
        """Returns the fraction of replica time that a model has used since ``baseline``.

        Counters reset when a replica is replaced, so the result may be an underestimate.
        """
        capacity = (self.at - baseline.at) * self.replicas
        busy_time = self.by_model.get(model, 0) - baseline.by_model.get(model, 0)
        return max(busy_time, 0) / capacity if capacity > 0 else 0.0


@dataclass(frozen=True, slots=True)
class LoadState:
    """Tracks whether a model is busy enough for dedicated replicas.

    ``since`` is the timestamp (µs) at which the load crossed the threshold for a state change, or 0
    if no change is pending.
    """

    is_heavy: bool = False
    since: int = 0


def update_load_state(state: LoadState, utilization: float, now: int) -> LoadState:
    """Updates the load state from a utilization sample, with hysteresis to avoid flapping."""
    if not (utilization < LOW_LOAD if state.is_heavy else utilization > HIGH_LOAD):
        return LoadState(state.is_heavy)
    crossed_at, delay = state.since or now, LOW_LOAD_DELAY if state.is_heavy else HIGH_LOAD_DELAY
    if now - crossed_at >= delay:
        return LoadState(not state.is_heavy)
    return LoadState(state.is_heavy, crossed_at)


class LoadTracker:
    """Tracks the load of each model with ``replicas: auto``.

    State is in memory only. After a restart, models with dedicated replicas are assumed to be busy.
    """

    def __init__(self) -> None:
        self._last_sample: LoadSample | None = None
        self._load_states: dict[str, LoadState] = {}

    def dedicated_models(
        self, replica_modes: Mapping[str, str], existing_models: Collection[str] | None
    ) -> frozenset[str]:
        """Returns the models that need dedicated replicas, based on replica mode and load.

        ``existing_models`` lists the models that already have them, or is None if that is unknown.
        """
        if existing_models is not None:
            auto_models = [model for model, mode in replica_modes.items() if mode == "auto"]
            self._load_states = {
                m: self._load_states.get(m, LoadState(m in existing_models)) for m in auto_models
            }
        busy_models = {model for model, state in self._load_states.items() if state.is_heavy}
        return frozenset(
            busy_models | {model for model, mode in replica_modes.items() if mode == "own"}
        )

    def sample_load(self, measure: Callable[[], LoadSample | None], now: int) -> None:
        """Samples the load of ``auto`` models if the poll interval has elapsed."""
        previous_sample = self._last_sample
        if not self._load_states or (
            previous_sample is not None and now - previous_sample.at < _POLL_INTERVAL
        ):
            return
        sample = measure()
        if previous_sample is not None and sample is not None:
            self._load_states = {
                model: update_load_state(
                    state, sample.utilization_since(previous_sample, model), sample.at
                )
                for model, state in self._load_states.items()
            }
        self._last_sample = sample or previous_sample
