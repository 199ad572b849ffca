"""Compares served values with recomputed values (docs/reference/semantics.md, section 14).

Recomputing at the served *position* uses the same events, so any mismatch is a bug. Recomputing at
request time also includes events that had not reached the store yet, so those differences measure
freshness.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Hashable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.algebra.view import on_time_events, to_micros_array, valid_events
from tondo.features.batch.join import (
    assemble_output_table,
    key_table,
    stored_features_table,
    with_computed_keys,
    with_key_errors,
)
from tondo.features.batch.kernel import features_as_of
from tondo.features.batch.queries import Ints, Mask
from tondo.features.definitions.plan import ServicePlan, ViewPlan, lookup_rounds
from tondo.features.definitions.sources import Source
from tondo.features.language.columns import null_mask
from tondo.features.offline.joining.join_work import event_partition_key
from tondo.features.offline.lake import OFFSET_COLUMN, PARTITION_COLUMN
from tondo.features.online.position_join.event_buckets import drop_duplicates
from tondo.features.online.position_join.kernel import PositionKernel
from tondo.features.online.recomputing.backfills import Backfill
from tondo.features.online.recomputing.positions import REQUEST_TIME_COLUMN, Positions
from tondo.features.online.recomputing.rejoined import RejoinFunction
from tondo.features.online.recomputing.served_events import (
    ChunkReader,
    EntityEvents,
    FreshnessGap,
    regroup_by_id,
)
from tondo.features.online.served import Position
from tondo.features.values.distinct import sorted_distinct

_POSITION_COLUMNS = [PARTITION_COLUMN, OFFSET_COLUMN]


@dataclass(frozen=True, slots=True)
class LoggedRows:
    """Logged requests and the feature values served for them.

    Attributes:
        spine: The entity keys, request fields and request timestamp (``REQUEST_TIME_COLUMN``).
        values: The served values by output column.
        positions: Each row's served position, by role.
        checked: A mask per output column that excludes substituted and failed values.
        omitted_rows: The number of logged rows that sampling omitted.
        left_out: The number of values that ``checked`` excludes, by reason.
        backfills: The rows in the lake that a served version lacks, by role and version number.
        readers: Likewise for hybrid sources, the events on both sides of a version's boundary.
    """

    spine: pa.Table
    values: Mapping[str, pa.Array]
    positions: Mapping[str, Sequence[Position]]
    checked: Mapping[str, Mask]
    omitted_rows: int = 0
    left_out: Counter[str] = field(default_factory=Counter)
    backfills: Mapping[str, Mapping[int, Backfill]] = field(default_factory=dict)
    readers: Mapping[str, Mapping[int, Callable[..., Iterator[pa.Table]]]] = field(
        default_factory=dict
    )


@dataclass(frozen=True, slots=True)
class MismatchStats:
    """Mismatch statistics for one output column's served and recomputed values."""

    column: str
    rows: int
    both_null: int
    served_null: int
    recomputed_null: int
    different: int
    smape: float

    @property
    def mismatches(self) -> int:
        """The number of values that differ."""
        return self.served_null + self.recomputed_null + self.different

    @property
    def pairs(self) -> int:
        """The number of rows where both values are non-null. ``smape`` averages over these rows."""
        return self.rows - self.both_null - self.served_null - self.recomputed_null

    def combine(self, other: MismatchStats) -> MismatchStats:
        """Combines two comparisons of the same column over different rows."""
        smape_sum = self.smape * self.pairs + other.smape * other.pairs
        count_fields = ("rows", "both_null", "served_null", "recomputed_null", "different")
        return MismatchStats(
            column=self.column,
            smape=smape_sum / max(1, self.pairs + other.pairs),
            **{name: getattr(self, name) + getattr(other, name) for name in count_fields},
        )


@dataclass(frozen=True, slots=True)
class ConsistencyReport:
    """Comparisons at the served position and at request time, with freshness gaps.

    ``gaps`` contains one value per row and role: the age (µs) of the oldest available event missing
    from the served position, or 0 if no event was missing. ``left_out`` counts the values that
    were not compared, by reason. ``causes`` names the Python functions that seem to cause skew,
    and ``unchecked`` the columns whose function could not run.
    """

    rows: int
    at_position: tuple[MismatchStats, ...]
    at_time: tuple[MismatchStats, ...]
    gaps: Ints = field(default_factory=lambda: np.zeros(0, dtype=np.int64))
    left_out: Counter[str] = field(default_factory=Counter)
    causes: tuple[str, ...] = ()
    unchecked: tuple[str, ...] = ()

    @property
    def values(self) -> int:
        """The number of served values that were compared with recomputed values."""
        return sum(c.rows for c in self.at_position)

    @property
    def mismatches(self) -> int:
        """The number of mismatches at the served positions. Any mismatch indicates a bug."""
        return sum(c.mismatches for c in self.at_position)

    @property
    def differences(self) -> int:
        """The number of values that differ at request time because of ingestion lag."""
        return sum(c.mismatches for c in self.at_time)


@dataclass(frozen=True, slots=True)
class RecomputedOutputs:
    """A plan's outputs at the served positions and at request time, and the freshness gaps (µs)."""

    at_position: pa.Table
    at_time: pa.Table
    gaps: Ints


def _skip_rejoin(_source: Source, events: pa.Table, _cut: int) -> pa.Table:
    return events


def check_in_chunks(
    plan: ServicePlan,
    sources: Mapping[str, ChunkReader],
    logged_rows: LoggedRows,
    rejoin: RejoinFunction = _skip_rejoin,
    scratch: Path | None = None,
) -> ConsistencyReport:
    """Compares served rows with values recomputed at their positions and at request time.

    It reads each source once, and again for keys from other features. The sources must contain
    every event that a position includes.

    With a ``scratch`` folder, only one group of entities has its events in memory at a time.
    """
    outputs = recompute_in_chunks(plan, sources, logged_rows, rejoin, scratch)
    return build_report(plan, logged_rows, outputs)


def recompute_in_chunks(
    plan: ServicePlan,
    sources: Mapping[str, ChunkReader],
    logged_rows: LoggedRows,
    rejoin: RejoinFunction,
    scratch: Path | None,
) -> RecomputedOutputs:
    """Recomputes the outputs that ``check_in_chunks`` compares."""
    spine, gaps = logged_rows.spine, list[Ints]()
    at_position, at_time = dict[str, pa.Table](), dict[str, pa.Table]()
    for views in lookup_rounds(plan):
        recompute = partial(_recompute_round, replace(plan, views=views), sources, rejoin, scratch)
        served_keys = with_computed_keys(plan, views, spine, REQUEST_TIME_COLUMN, at_position)
        fresh_keys = with_computed_keys(plan, views, spine, REQUEST_TIME_COLUMN, at_time)
        position_features, time_features, round_gaps = recompute(
            replace(logged_rows, spine=served_keys)
        )
        key_columns = served_keys.column_names[spine.num_columns :]
        if any(served_keys[name] != fresh_keys[name] for name in key_columns):
            _, time_features, _ = recompute(replace(logged_rows, spine=fresh_keys))
        at_position |= position_features
        at_time |= time_features
        gaps += round_gaps
    return RecomputedOutputs(
        assemble_output_table(plan, spine, REQUEST_TIME_COLUMN, at_position),
        assemble_output_table(plan, spine, REQUEST_TIME_COLUMN, at_time),
        np.concatenate([*gaps, np.zeros(0, dtype=np.int64)]),
    )


def build_report(
    plan: ServicePlan, logged_rows: LoggedRows, outputs: RecomputedOutputs
) -> ConsistencyReport:
    """Compares a plan's served values with its recomputed outputs."""
    return ConsistencyReport(
        rows=logged_rows.spine.num_rows,
        at_position=tuple(
            compare_column(o.column, logged_rows, outputs.at_position.column(o.column))
            for o in plan.outputs
        ),
        at_time=tuple(
            compare_column(o.column, logged_rows, outputs.at_time.column(o.column))
            for o in plan.outputs
        ),
        gaps=outputs.gaps,
        left_out=logged_rows.left_out,
    )


def _recompute_round(
    plan: ServicePlan,
    sources: Mapping[str, ChunkReader],
    rejoin: RejoinFunction,
    scratch: Path | None,
    logged_rows: LoggedRows,
) -> tuple[dict[str, pa.Table], dict[str, pa.Table], list[Ints]]:
    """Returns the features by role at the served positions and at request time, and the gaps."""
    at_position, at_time, gaps = dict[str, pa.Table](), dict[str, pa.Table](), list[Ints]()
    for view in (each for each in plan.views if each.role in logged_rows.readers):
        at_position[view.role], at_time[view.role], view_gaps = _recompute_by_boundary(
            replace(plan, views=(view,)), sources, rejoin, scratch, logged_rows
        )
        gaps += view_gaps
    plan = replace(plan, views=tuple(each for each in plan.views if each.role not in at_time))
    for name in filter(plan.views_of, sources):
        collectors, source_gaps = _scan_source(plan, name, sources[name], logged_rows, scratch)
        gaps += source_gaps
        for collector in collectors:
            position_features, time_features = _recompute_groups(
                plan, collector, logged_rows, rejoin
            )
            at_position |= position_features
            at_time |= time_features
    return at_position, at_time, gaps


def _recompute_by_boundary(
    plan: ServicePlan,
    sources: Mapping[str, ChunkReader],
    rejoin: RejoinFunction,
    scratch: Path | None,
    logged_rows: LoggedRows,
) -> tuple[pa.Table, pa.Table, list[Ints]]:
    """Recomputes a plan's only view, with one scan for each boundary that it was served with."""
    role, name = plan.views[0].role, plan.views[0].view.source.name
    positions, readers = logged_rows.positions[role], logged_rows.readers[role]
    groups: dict[ChunkReader, list[int]] = {}
    for row, position in enumerate(positions):
        groups.setdefault(readers.get(position.version, sources[name]), []).append(row)
    results = []
    for read, rows in groups.items():
        spine, served = logged_rows.spine.take(rows), {role: [positions[row] for row in rows]}
        group = LoggedRows(spine, values={}, positions=served, checked={})
        results.append(_recompute_round(plan, {name: read}, rejoin, scratch, group))
    order = np.argsort(np.concatenate([*groups.values()]))
    at_position, at_time, gaps = zip(*results, strict=True)
    return (
        pa.concat_tables(each[role] for each in at_position).take(order),
        pa.concat_tables(each[role] for each in at_time).take(order),
        [each for group_gaps in gaps for each in group_gaps],
    )


def _scan_source(
    plan: ServicePlan,
    source_name: str,
    read_chunks: ChunkReader,
    logged_rows: LoggedRows,
    scratch: Path | None,
) -> tuple[list[EntityEvents], list[Ints]]:
    """Collects the served entities' events, and each view's freshness gap (µs) per request."""
    views = plan.views_of(source_name)
    source, spine = views[0].view.source, logged_rows.spine
    gaps = [FreshnessGap(logged_rows.positions[view.role]) for view in views]
    columns = dict.fromkeys(name for view in views for name in view.source_columns)
    views_by_key: dict[Hashable, list[ViewPlan]] = {}
    for view in views:
        views_by_key.setdefault((event_partition_key(view), view.key_columns), []).append(view)
    # Events with joined columns stay in one group, because each group rereads the joined tables.
    folder = None if any(name in source.joined for name in columns) else scratch
    collectors = [
        EntityEvents(group, key_table(group[0], spine, REQUEST_TIME_COLUMN, plan.lag), folder)
        for group in views_by_key.values()
    ]

    def read_and_measure_gaps() -> Iterator[pa.Table]:
        for chunk in read_chunks([*columns, *_POSITION_COLUMNS]):
            for gap in gaps:
                if gap.is_streamed:
                    gap.update(chunk.select([source.available_at, *_POSITION_COLUMNS]), source)
            yield chunk

    for events in regroup_by_id(read_and_measure_gaps(), source, scratch):
        for collector in collectors:
            collector.add(events)
    request_times = to_micros_array(spine.column(REQUEST_TIME_COLUMN))
    return collectors, [gap.gaps_at(request_times) for gap in gaps]


def _recompute_groups(
    plan: ServicePlan, collector: EntityEvents, logged_rows: LoggedRows, rejoin: RejoinFunction
) -> tuple[dict[str, pa.Table], dict[str, pa.Table]]:
    """Returns the stored features by role: at the served positions, and at request time."""
    at_position: dict[str, list[pa.Table]] = {view.role: [] for view in collector.views}
    at_time: dict[str, list[pa.Table]] = {view.role: [] for view in collector.views}
    source, groups = collector.views[0].view.source, []
    for rows, events in collector.drain():
        groups.append(rows)
        spine = logged_rows.spine.take(rows)
        counted_events = valid_events(events.drop_columns(_POSITION_COLUMNS), source)
        known_from = to_micros_array(counted_events.column(source.available_at))
        for view in collector.views:
            positions = [logged_rows.positions[view.role][row] for row in rows]
            backfills = logged_rows.backfills.get(view.role)
            at_position[view.role].append(
                _features_at_positions(view, events, spine, positions, rejoin, backfills)
            )
            keys = key_table(view, spine, REQUEST_TIME_COLUMN, plan.lag)
            features = features_as_of(
                view, counted_events, keys, lag=plan.lag, delay=plan.delay, known_from=known_from
            )
            features = with_key_errors(view, features, keys)
            at_time[view.role].append(stored_features_table(plan, view, features))
    order = np.argsort(np.concatenate(groups))
    return (
        {role: pa.concat_tables(parts).take(order) for role, parts in at_position.items()},
        {role: pa.concat_tables(parts).take(order) for role, parts in at_time.items()},
    )


def recompute_outputs(
    plan: ServicePlan,
    read_events: Callable[[ViewPlan, pa.Table], pa.Table],
    logged_rows: LoggedRows,
    rejoin: RejoinFunction = _skip_rejoin,
) -> pa.Table:
    """Recomputes each row's outputs from the events visible at its served position.

    ``read_events`` returns a view's events, at least for the keys in the given spine.
    """
    stored_features: dict[str, pa.Table] = {}
    for views in lookup_rounds(plan):
        spine = with_computed_keys(
            plan, views, logged_rows.spine, REQUEST_TIME_COLUMN, stored_features
        )
        for view in views:
            events, positions = read_events(view, spine), logged_rows.positions[view.role]
            backfills = logged_rows.backfills.get(view.role)
            stored_features[view.role] = _features_at_positions(
                view, events, spine, positions, rejoin, backfills
            )
    return assemble_output_table(plan, logged_rows.spine, REQUEST_TIME_COLUMN, stored_features)


def merge_reports(reports: Sequence[ConsistencyReport]) -> ConsistencyReport:
    """Merges reports, adding up the counts for each column."""
    position_totals: dict[str, MismatchStats] = {}
    time_totals: dict[str, MismatchStats] = {}
    for report in reports:
        for totals, comparisons in (
            (position_totals, report.at_position),
            (time_totals, report.at_time),
        ):
            for comparison in comparisons:
                totals[comparison.column] = (
                    totals[comparison.column].combine(comparison)
                    if comparison.column in totals
                    else comparison
                )
    return ConsistencyReport(
        rows=sum(report.rows for report in reports),
        at_position=tuple(position_totals.values()),
        at_time=tuple(time_totals.values()),
        gaps=np.concatenate([report.gaps for report in reports]),
        left_out=sum((report.left_out for report in reports), Counter[str]()),
        causes=tuple(dict.fromkeys(cause for report in reports for cause in report.causes)),
        unchecked=tuple(dict.fromkeys(name for report in reports for name in report.unchecked)),
    )


def _features_at_positions(
    view: ViewPlan,
    events: pa.Table,
    spine: pa.Table,
    served: Sequence[Position],
    rejoin: RejoinFunction,
    backfills: Mapping[int, Backfill] | None,
) -> pa.Table:
    """Returns a view's features and error masks, from the events that each position included."""
    source, positions = view.view.source, Positions.from_served(served)
    cuts = sorted_distinct(positions.cuts)
    events, has_duplicates = drop_duplicates(on_time_events(events, source), source, int(cuts[0]))
    # Files may have added rows to joined tables after any cut.
    loads = cuts if any(name in source.joined for name in view.source_columns) else cuts[:0]
    kernel = PositionKernel(view, 0, backfills or {}, has_duplicates, loads, rejoin)
    keys = key_table(view, spine, REQUEST_TIME_COLUMN, 0)
    order, features = kernel.compute(events.combine_chunks(), keys, positions)
    return features.take(np.argsort(order))


def compare_column(
    column: str, logged_rows: LoggedRows, recomputed_values: pa.ChunkedArray
) -> MismatchStats:
    """Compares one output column. Floats must be equal to the last bit; NaN equals NaN."""
    mask = pa.array(logged_rows.checked[column])
    served_values = logged_rows.values[column].filter(mask)
    expected_values = recomputed_values.combine_chunks().cast(served_values.type).filter(mask)
    served_null, recomputed_null = null_mask(served_values), null_mask(expected_values)
    both_valid = ~served_null & ~recomputed_null
    is_different = both_valid & ~equal_mask(served_values, expected_values)
    return MismatchStats(
        column=column,
        rows=len(served_values),
        both_null=int((served_null & recomputed_null).sum()),
        served_null=int((served_null & ~recomputed_null).sum()),
        recomputed_null=int((~served_null & recomputed_null).sum()),
        different=int(is_different.sum()),
        smape=_smape(served_values, expected_values, both_valid),
    )


def equal_mask(a: pa.Array, b: pa.Array) -> Mask:
    """Marks the equal pairs among those without a null. NaN equals NaN."""
    if pa.types.is_nested(a.type):
        pairs = zip(a.to_pylist(), b.to_pylist(), strict=True)
        return np.array([repr(x) == repr(y) for x, y in pairs], dtype=bool)
    is_equal = pc.fill_null(pc.equal(a, b), False)
    if pa.types.is_floating(a.type):
        both_nan = pc.and_(pc.fill_null(pc.is_nan(a), False), pc.fill_null(pc.is_nan(b), False))
        is_equal = pc.or_(is_equal, both_nan)
    return np.asarray(is_equal.to_numpy(zero_copy_only=False))


def _smape(a: pa.Array, b: pa.Array, both_valid: Mask) -> float:
    """Returns the symmetric mean absolute percentage error (0 to 2), or 0 if non-numeric.

    If only one of two values is finite, their error is 2.
    """
    if not (pa.types.is_floating(a.type) or pa.types.is_integer(a.type)) or not both_valid.any():
        return 0.0
    x, y = (
        pc.cast(c.filter(pa.array(both_valid)), pa.float64(), safe=False).to_numpy() for c in (a, b)
    )
    terms = np.where((x == y) | (np.isnan(x) & np.isnan(y)), 0.0, 2.0)
    # Halved, so that the sum cannot overflow.
    is_finite = np.isfinite(x) & np.isfinite(y)
    x, y = x[is_finite] / 2, y[is_finite] / 2
    size = np.abs(x) + np.abs(y)
    terms[is_finite] = 2 * np.divide(np.abs(x - y), size, out=np.zeros(len(x)), where=size > 0)
    return float(terms.mean())
