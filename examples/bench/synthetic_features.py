"""Synthetic online features for benchmarks: the flights example and 50 card features.

The flight volume matches one day at New York's airports, and uses the example's views, entities and
windows. In each view, the head covers the last six hours and the tail covers older events.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

import numpy as np
import pyarrow as pa

from tondo.app.projects.apply.service.loading.paths import load_library
from tondo.examples.bench.synthetic_payments import AGGREGATIONS, SEED, SOURCE, VIEW, amount
from tondo.examples.demo.stage import PROJECT_DIR, SERVICE
from tondo.features import Aggregation, FeatureService, hours
from tondo.features.algebra.state import EntityState
from tondo.features.algebra.view import ViewAlgebra
from tondo.features.batch.previous_events import with_previous
from tondo.features.batch.tile_updates import tile_updates
from tondo.features.definitions.library import Library, resolve
from tondo.features.definitions.plan import ServicePlan
from tondo.features.definitions.sources import Source
from tondo.features.definitions.views import FeatureView, with_features
from tondo.features.online.loading.tail_cells import tail_cells
from tondo.features.online.provenance import Head, Version
from tondo.features.online.store import Cell, OnlineStore
from tondo.features.online.view_ids import view_id
from tondo.features.values.dtypes import to_arrow

_DAYS, _HEAD_HOURS = 8, 6
_HEARTBEAT_LEAD_US = 3_600_000_000
"""How far ahead to date heartbeats (µs), so idle streams are not treated as failed."""
_WINDOWS_H = (1, 3, 24, 72, 168)
_THRESHOLDS = (0.0, 10.0, 20.0, 40.0, 80.0)
_ENTITY_COUNTS = {"carrier": 16, "origin": 3, "dest": 100, "tailnum": 4_000, "card": 1_000}


def flights_plan(limit: int | None = None) -> ServicePlan:
    """Returns a plan for the example model's stored features, limited to ``limit`` views if set.

    It omits windows of events and decay, which the ``language`` benchmark measures.
    """
    plan, views = resolve(load_library(PROJECT_DIR), SERVICE), {}
    for part in plan.views[:limit]:
        if names := [name for name, each in part.view.features.items() if _is_ordinary(each)]:
            views[part.role] = with_features(part.view, names)
    refs = {f"{role}:{name}" for role, view in views.items() for name in view.features}
    library = Library.from_definitions(views.values())
    return resolve(library, ",".join(output.ref for output in plan.outputs if output.ref in refs))


def _is_ordinary(feature: object) -> bool:
    return not isinstance(feature, Aggregation) or not (feature.event_count or feature.half_life)


def card_features_plan() -> ServicePlan:
    """Returns a plan with 50 card features, half of them windowed."""
    features: dict[str, Aggregation] = {}
    for name, aggregation in AGGREGATIONS.items():
        features |= {f"{name}_{width}h": aggregation.over(hours(width)) for width in _WINDOWS_H}
        features |= {
            f"{name}_above_{limit:.0f}": aggregation.where(amount > limit) for limit in _THRESHOLDS
        }
    view = FeatureView("fifty", entity=VIEW.entity, source=SOURCE, features=features)
    return resolve(Library.from_definitions([view, FeatureService("fifty", [view])]), "fifty")


def populate_store(store: OnlineStore, plan: ServicePlan, events: int, now: int) -> int:
    """Publishes random data for every view in a plan and returns the number of cells written."""
    cutoff, cell_count = now - _HEAD_HOURS * 3_600_000_000, 0
    for view in {part.view.name: part.view for part in plan.views}.values():
        table = random_events(view.source, events, now)
        available_times = table.column(view.source.available_at)
        in_tail = np.asarray(available_times.cast(pa.int64()).to_numpy() < cutoff)
        version = Version(view_id(view), 1, cutoff, 1)
        cell_count += store.write_tail(
            version, tail_cells(view, table.filter(pa.array(in_tail)), cutoff)
        )
        cells = list(head_cells(view, table.filter(pa.array(~in_tail))))
        store.write_head(version, 0, cells, Head(events, now - 1, now + _HEARTBEAT_LEAD_US))
        store.publish(version)
        cell_count += len(cells)
    return cell_count


def request_rows(plan: ServicePlan, rows: int) -> list[dict[str, Any]]:
    """Generates request rows with random keys, including some unknown entities."""
    rng = np.random.default_rng(SEED + 1)
    columns = {name: _random_keys(rng, name, rows) for name in plan.key_columns}
    return [dict(zip(columns, row, strict=True)) for row in zip(*columns.values(), strict=True)]


def random_events(source: Source, events: int, now: int) -> pa.Table:
    """Generates events over the last eight days, each with a five-minute arrival delay."""
    rng = np.random.default_rng(SEED)
    times = np.sort(now - rng.integers(300_000_001, _DAYS * 86_400_000_000, events))
    columns: dict[str, pa.Array] = {}
    for name, dtype in source.view_columns.items():
        if name in (source.event_time, source.available_at):
            lag = 300_000_000 if name == source.available_at else 0
            columns[name] = pa.array(times + lag).cast(to_arrow("time"))
        elif dtype == "float":
            columns[name] = pa.array(np.round(rng.gamma(2.0, 10.0, events), 1))
        else:
            columns[name] = pa.array(_random_keys(rng, name, events))
    return pa.table(columns)


def _random_keys(rng: np.random.Generator, name: str, size: int) -> list[str]:
    entity_count = _ENTITY_COUNTS.get(name)
    numbers: Sequence[int] = range(size)
    if entity_count is not None:
        numbers = rng.integers(0, entity_count, size).tolist()
    return [f"{name}-{number:05d}" for number in numbers]


def head_cells(view: FeatureView, events: pa.Table) -> Iterator[Cell]:
    """Yields the head cells that result from streaming ``events``."""
    algebra = ViewAlgebra(view)
    partials = tile_updates(algebra, with_previous(view, events, view.aggregations.values()))
    states = {key: EntityState(algebra.slots) for key in sorted(partials.affected_keys)}
    partials.apply_to(states)
    for key, state in states.items():
        state.settle(state.newest + 1)
        yield key, state.pack_head()
