"""A workload for capacity plans."""

from __future__ import annotations

from tondo.app.cluster.capacity.results import Workload

LOAD = Workload(
    predictions_per_s=100_000, features=28, views=5, entities=1_000_000, exponent=1.1,
    hit_rate=0.95, models=10, model_bytes=82_000, log_rate=0.01, events_per_s=50_000,
    event_bytes=100, retention_days=30, availability=0.9999, node_availability=0.999,
    events_per_entity=10, changed_fraction=0.01, refresh_interval_s=3_600,
)  # fmt: skip
