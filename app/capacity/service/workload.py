"""The load to plan for."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Workload:
    """What a platform has to do at its busiest.

    ``features`` are read for each prediction, from so many ``views``. ``entities`` have values in
    each view, and are asked for by Zipf's law with this ``exponent``. ``hit_rate`` is the share of
    reads that never reach the store; None: what caches of unlimited size would give. A model takes
    ``model_bytes`` of memory. ``log_rate`` is the share of predictions that are logged.
    ``availability`` is the wanted share of time with enough nodes, ``node_availability`` that of
    one node.
    """

    predictions_per_s: float
    features: int
    views: int
    entities: int
    exponent: float
    hit_rate: float | None
    models: int
    model_bytes: int
    log_rate: float
    events_per_s: float
    event_bytes: float
    retention_days: float
    availability: float
    node_availability: float
