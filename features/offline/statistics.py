"""Computes feature statistics: null and distinct counts, quantiles and histograms.

Features are evaluated just after each sampled event becomes available. Evaluating earlier would
give only nulls for tables with one row per entity. Time-dependent features, such as hours since the
last order, would always be 0 at that point, so they use the value just before the event if there is
one. Only the sample and one batch are in memory at a time.
"""

from __future__ import annotations

import tempfile
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from tondo.features.algebra.entity_keys import event_keys
from tondo.features.definitions.plan import OutputFeature, ServicePlan, ViewPlan
from tondo.features.definitions.views import FeatureView
from tondo.features.errors import BadInput
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.composition import flatten, unflatten
from tondo.features.language.derivation import time_dependent_features
from tondo.features.offline.events import open_event_table
from tondo.features.offline.join import join_local
from tondo.features.offline.joining.snapshots import pin_snapshots, resolve_snapshots
from tondo.features.offline.lake import Condition, Lake
from tondo.features.values.distinct import sorted_distinct
from tondo.features.values.dtypes import from_arrow
from tondo.features.values.frozen import FrozenMap

SAMPLE_ROWS = 50_000
HISTOGRAM_BINS = 20
QUANTILES = (0.01, 0.25, 0.5, 0.75, 0.99)
MAX_FREQUENT_VALUES = 10
_EVENT_TIME_COLUMN, _KNOWN_AT_COLUMN, _PRIORITY_COLUMN = "__at", "__known", "__draw"
_NUMERIC_TYPES = ("float", "int", "time")

TimeBounds = tuple[int | None, int | None]
"""An event time range [start, end) in UTC µs, where None is unbounded."""


@dataclass(frozen=True, slots=True)
class FeatureStatistics:
    """Summary statistics for one feature, computed from a sample.

    ``missing`` counts nulls and ``nan`` counts NaNs. Numeric and timestamp (UTC µs) features report
    the min, max, mean, ``quantiles`` and a histogram (``counts`` and ``edges``). The histogram
    spans the 1st to the 99th percentile, with outliers counted in the outer bins. String and
    boolean features report their most ``frequent`` values. For lists and maps, ``items`` is the min
    and max length.
    """

    feature: str
    dtype: str
    rows: int
    missing: int
    nan: int = 0
    distinct: int | None = None
    minimum: float | None = None
    maximum: float | None = None
    mean: float | None = None
    quantiles: dict[str, float] | None = None
    edges: list[float] | None = None
    counts: list[int] | None = None
    frequent: list[tuple[Any, int]] | None = None
    items: tuple[int, int] | None = None


@dataclass(frozen=True, slots=True)
class ViewStatistics:
    """Statistics for a view's features, computed from one table snapshot.

    ``at`` is when they were computed, ``start`` and ``until`` are the first and last event time of
    the sample; all are UTC µs.
    """

    view: str
    fingerprint: str
    table: str
    snapshot: int
    at: int
    start: int | None
    until: int | None
    rows: int
    features: tuple[FeatureStatistics, ...]


def view_statistics(
    plan: ServicePlan,
    lake: Lake,
    now: int,
    *,
    between: TimeBounds = (None, None),
    rows: int = SAMPLE_ROWS,
    seed: int = 0,
) -> ViewStatistics:
    """Computes statistics for a single-view plan. Sampling is deterministic per seed.

    Raises NotFound for a missing table, BadInput for a plan of several views.
    """
    if len(plan.views) != 1 or plan.requests:
        raise BadInput(f"{plan.name} is not a single feature view", "Pass one view at a time.")
    view, snapshots = plan.views[0].view, resolve_snapshots(plan, lake)
    snapshot = snapshots[view.source.table]
    with (
        pin_snapshots(lake, snapshots),
        tempfile.TemporaryDirectory(prefix="tondo-statistics-") as folder,
    ):
        sample = sample_events(view, lake, snapshot, now, between, rows, seed)
        time_bounds = pc.min_max(sample.column(_EVENT_TIME_COLUMN).cast(pa.int64())).as_py()
        columns = _compute_features(plan, lake, sample, snapshots, Path(folder))
        features = tuple(compute_statistics(output.feature, column) for output, column in columns)
    return ViewStatistics(
        view.name,
        view.fingerprint,
        view.source.table,
        snapshot,
        at=now,
        start=time_bounds["min"],
        until=time_bounds["max"],
        rows=sample.num_rows,
        features=features,
    )


def _without_request(plan: ViewPlan) -> ViewPlan:
    """Drops ``including_request()``. Statistics are taken just after an event, so it counts."""
    if not plan.request_aggregations:
        return plan
    features = {
        name: replace(each, includes_request=False) if isinstance(each, Aggregation) else each
        for name, each in flatten(plan.view.features, share=False).items()
    }
    view = replace(plan.view, features=unflatten(features))
    return ViewPlan.from_view(plan.role, view, plan.key_columns, plan.features)


def _compute_features(
    plan: ServicePlan, lake: Lake, sample: pa.Table, snapshots: Mapping[str, int], folder: Path
) -> Iterator[tuple[OutputFeature, pa.ChunkedArray]]:
    """Yields each output feature with its values for the sampled events."""
    view = _without_request(plan.views[0])
    plan = replace(plan, views=(view,), unread_fields=FrozenMap())
    after_path, before_path = folder / "after.parquet", folder / "before.parquet"
    join_local(
        plan,
        lake,
        sample,
        after_path,
        time_column=_KNOWN_AT_COLUMN,
        inclusive=True,
        snapshots=snapshots,
    )
    time_features = tuple(
        name
        for name in view.features
        if name in time_dependent_features(view.derived, view.aggregations)
    )
    if time_features:
        subset = ViewPlan.from_view(view.role, view.view, view.key_columns, time_features)
        outputs = tuple(output for output in plan.outputs if output.feature in time_features)
        pre_event_plan = replace(plan, views=(subset,), outputs=outputs)
        join_local(
            pre_event_plan,
            lake,
            sample,
            before_path,
            time_column=_KNOWN_AT_COLUMN,
            snapshots=snapshots,
        )
    for output in plan.outputs:
        column = pq.read_table(after_path, columns=[output.column]).column(0)
        if output.feature in time_features:
            column = pc.coalesce(
                pq.read_table(before_path, columns=[output.column]).column(0), column
            )
        yield output, column


def sample_events(
    view: FeatureView,
    lake: Lake,
    snapshot: int,
    now: int,
    time_range: TimeBounds,
    max_rows: int,
    seed: int,
) -> pa.Table:
    """Samples up to ``max_rows`` events uniformly.

    Returns their keys, event times and the times at which they became visible. Events that are not
    visible yet are skipped.
    """
    keys, source = view.entity.keys, view.source
    rng, sample = np.random.default_rng(seed), None
    for batch in _read_batches(view, lake, snapshot, time_range):
        if before_image := source.before_image:
            batch = batch.filter(pc.invert(pc.fill_null(batch.column(before_image), False)))
        event_times, available_times = (
            batch.column(source.event_time),
            batch.column(source.available_at),
        )
        visible_times = pc.if_else(
            pc.greater(available_times, event_times), available_times, event_times
        )
        columns = [*event_keys(view, batch)[: len(keys)], event_times, visible_times]
        events = pa.table(columns, [*keys, _EVENT_TIME_COLUMN, _KNOWN_AT_COLUMN]).drop_null()
        events = events.filter(pc.less_equal(events.column(_KNOWN_AT_COLUMN).cast(pa.int64()), now))
        candidates = events.append_column(_PRIORITY_COLUMN, pa.array(rng.random(events.num_rows)))
        sample = candidates if sample is None else pa.concat_tables([sample, candidates])
        if sample.num_rows > max_rows:
            priorities = sample.column(_PRIORITY_COLUMN).to_numpy()
            sample = sample.take(
                pa.array(np.sort(np.argpartition(priorities, max_rows)[:max_rows]))
            )
    assert sample is not None
    return sample.drop_columns([_PRIORITY_COLUMN])


def _read_batches(
    view: FeatureView, lake: Lake, snapshot: int, time_range: TimeBounds
) -> Iterator[pa.Table]:
    """Reads event keys and timestamps for a time range in batches."""
    source, (start, end) = view.source, time_range
    flag_columns = [source.before_image] if source.before_image else []
    time_columns = [source.event_time, source.available_at]
    columns = list(dict.fromkeys([*view.key_inputs, *time_columns, *flag_columns]))
    conditions = [] if start is None else [Condition(source.event_time, ">=", start)]
    conditions += [] if end is None else [Condition(source.event_time, "<", end)]
    return open_event_table(source, lake).pieces(snapshot, columns, conditions)


def compute_statistics(feature: str, values: pa.ChunkedArray) -> FeatureStatistics:
    """Computes summary statistics for a feature's values."""
    dtype, valid_values = from_arrow(values.type), values.drop_null()
    if dtype in _NUMERIC_TYPES:
        details = _numeric_statistics(valid_values)
    elif dtype in ("str", "bool"):
        value_counts = pc.value_counts(valid_values.combine_chunks())
        pairs = [(pair["values"], pair["counts"]) for pair in value_counts.to_pylist()]
        pairs.sort(key=lambda pair: (-pair[1], pair[0]))
        details = {"distinct": len(pairs), "frequent": pairs[:MAX_FREQUENT_VALUES]}
    else:
        lengths = np.diff(valid_values.combine_chunks().offsets)
        length_range = (int(lengths.min()), int(lengths.max())) if lengths.size else None
        details = {"items": length_range}
    null_count = len(values) - len(valid_values)
    return FeatureStatistics(feature, dtype, rows=len(values), missing=null_count, **details)


def _numeric_statistics(values: pa.ChunkedArray) -> dict[str, Any]:
    numbers = values.cast(pa.int64()) if pa.types.is_timestamp(values.type) else values
    exact_values = numbers.to_numpy()  # converting to float could merge distinct long ids
    array: npt.NDArray[np.float64] = np.asarray(exact_values, dtype=np.float64)
    is_number = ~np.isnan(array)
    nan_count, distinct_count = (
        int((~is_number).sum()),
        len(sorted_distinct(exact_values[is_number])),
    )
    finite_values = array[np.isfinite(array)]
    if not finite_values.size:
        return {"nan": nan_count, "distinct": distinct_count}
    quantiles = np.quantile(finite_values, QUANTILES, method="nearest")
    low, high = quantiles[0], quantiles[-1]
    edges = np.linspace(low, high, HISTOGRAM_BINS + 1 if low < high else 2)
    counts, _ = np.histogram(np.clip(finite_values, low, high), edges)
    return {
        "nan": nan_count,
        "distinct": distinct_count,
        "minimum": float(finite_values.min()),
        "maximum": float(finite_values.max()),
        "mean": float(finite_values.mean()),
        "quantiles": {str(q): float(v) for q, v in zip(QUANTILES, quantiles, strict=True)},
        "edges": edges.tolist(),
        "counts": counts.tolist(),
    }
