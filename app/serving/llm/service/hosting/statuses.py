"""Describes the state of a hosted model's replicas in words."""

from __future__ import annotations

from typing import NamedTuple

from tondo.app.catalog.language_models import DEGRADED, FAILED, PENDING, READY, STARTING
from tondo.app.catalog.specs import LanguageModelSpec
from tondo.app.serving.llm.service.hosting.port import ServerObservation
from tondo.app.terminal.text import format_count
from tondo.app.times import format_time
from tondo.features.durations import MINUTE

_CRASH_MEMORY = 5 * MINUTE


class Health(NamedTuple):
    """A phase, with its explanation."""

    phase: str
    message: str
    hint: str = ""


def server_health(spec: LanguageModelSpec, seen: ServerObservation, now: int) -> Health:
    """Judges a deployed model. Times are UTC µs."""
    if seen.failure is not None:
        return Health(DEGRADED if seen.running else FAILED, *seen.failure)
    if seen.unplaced and seen.running < max(spec.min_replicas, 1):
        needs = {"gpus": spec.gpus, "gpu_type": spec.gpu_type, "cpus": spec.cpus}
        listed = [f"{n}: {v}" for n, v in (needs | {"node_pool": spec.node_pool}).items() if v]
        return Health(
            DEGRADED if seen.running else PENDING,
            f"no node has room for a replica ({', '.join(listed) or 'one per node'})",
            "Add a node, or change these fields. To see the free resources: ray status",
        )
    if seen.is_updating or (seen.starting and not seen.running):
        return Health(STARTING, seen.progress[0] if seen.progress else "starting a replica")
    if seen.crash is not None and now - seen.crash[1] < _CRASH_MEMORY:
        reason, time = seen.crash
        message = f"{reason}, at {format_time(time)}, and was started again"
        return Health(DEGRADED, message, "If this repeats, lower concurrency or context_tokens.")
    if not seen.running:
        return Health(READY, "no replicas; the next request starts one")
    return Health(READY, f"serving on {format_count(seen.running, 'replica')}")
