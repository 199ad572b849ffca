"""The workload description used for capacity planning."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Workload:
    """The peak load that the platform must handle.

    Each prediction reads ``features`` features from ``views`` views. Each view holds ``entities``
    entities, whose popularity follows Zipf's law with ``exponent``. ``hit_rate`` is the fraction of
    reads served from caches; None estimates it for unbounded caches. ``model_bytes`` is the memory
    per model, and ``log_rate`` is the fraction of predictions logged. ``availability`` is the
    cluster's target uptime, and ``node_availability`` is the uptime of one node.

    A view's history has ``events_per_entity`` events per entity. It is materialized every
    ``refresh_interval_s`` seconds, in which ``changed_fraction`` of its entities get new events.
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
    events_per_entity: float
    changed_fraction: float
    refresh_interval_s: float
