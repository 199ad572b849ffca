"""Decides which models with ``min_replicas: 0`` are idle, and so need no dedicated replicas."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from tondo.serving.capacity.dedicated_replicas import DedicatedAppStatus, ReplicaLimits


class IdleTracker:
    """Remembers each model's last request, since the replica that received it may stop.

    State is in memory only. After a restart, running replicas count as just used.
    """

    def __init__(self) -> None:
        self._needed_at: dict[str, int] = {}

    def idle_models(
        self,
        limits: Mapping[str, ReplicaLimits],
        apps: Mapping[str, DedicatedAppStatus] | None,
        measure: Callable[[], Mapping[str, int] | None],
        now: int,
    ) -> frozenset[str]:
        """Returns the models that should have no replicas.

        ``measure`` returns the time (µs) since each model's last request, or None if unknown.
        """
        delays = {model: each.delay_us for model, each in limits.items() if each.minimum == 0}
        self._needed_at = {model: at for model, at in self._needed_at.items() if model in delays}
        if not delays or apps is None:
            return frozenset()
        if (idle_times := measure()) is None:
            return frozenset(delays.keys() - apps.keys())
        for model, delay_us in delays.items():
            app = apps.get(model)
            needed_at = self._needed_at.get(model, now if app else now - delay_us)
            if app and app.is_starting:  # a new node can take longer than the delay
                needed_at = now
            self._needed_at[model] = max(needed_at, now - idle_times.get(model, delay_us))
        return frozenset(model for model in delays if now - self._needed_at[model] >= delays[model])
