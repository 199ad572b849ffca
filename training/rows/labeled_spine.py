"""Reads any model's mature, labeled rows, with the time at which each became known."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.batch.join import spine_column
from tondo.features.batch.queries import Ints, Mask
from tondo.features.batch.timeline import Timeline, format_time
from tondo.features.definitions.labels import Label
from tondo.features.definitions.periods import Period
from tondo.features.definitions.plan import ServicePlan
from tondo.features.definitions.sources import Source
from tondo.features.durations import DAY, Duration, duration
from tondo.features.errors import BadInput
from tondo.features.findings import Finding
from tondo.features.labels.coverage import Coverage, label_snapshots, measure_coverage
from tondo.features.labels.engine import label_rows
from tondo.features.labels.regular_rows import regular_rows
from tondo.features.lineage.columns import time_origins
from tondo.features.offline.freshness import DataEnd
from tondo.features.offline.join import Join
from tondo.features.offline.joining.snapshots import pin_snapshots
from tondo.features.offline.lake import Lake
from tondo.features.values.dtypes import to_arrow
from tondo.training.caching.cache import StepCache
from tondo.training.canvas import CanvasModel
from tondo.training.definition.spine_checks import check_spine_inputs, row_source, spine_warnings
from tondo.training.gates.learned_rows import identity_columns, row_identity_keys
from tondo.training.rows.label_cache import LabelCache
from tondo.training.rows.spine import (
    KNOWN_AT,
    columns_to_read,
    end_of_inputs,
    evaluate_column,
    filter_rows,
    read_unique_rows,
    select_labeled_rows,
    spine_table,
)
from tondo.training.rows.times import NO_TIME, times_to_micros
from tondo.training.spine_definition import Spine, window_column


@dataclass(frozen=True, slots=True, eq=False)
class LabeledSpine:
    """A model's mature rows, in the table's order, or by time and key if they are regular.

    Attributes:
        rows: The spine's columns, ``LABEL`` and ``KNOWN_AT``.
        snapshots: The snapshot of each table that the rows and labels were read from.
        immature: The number of rows that were omitted because their label is not complete yet.
        complete_until: The time (UTC µs) up to which labels are known.
        notes: Sentences about omitted rows that are to be expected.
        remarks: Warnings about labels that may be wrong.
    """

    rows: pa.Table
    snapshots: Mapping[str, int]
    immature: int
    complete_until: int
    notes: tuple[Finding, ...] = ()
    remarks: tuple[Finding, ...] = ()

    @property
    def messages(self) -> tuple[Finding, ...]:
        """The notes, followed by the warnings."""
        return (*self.notes, *self.remarks)

    def known_by(self, time: int) -> LabeledSpine:
        """Returns the rows that were known, with their labels, at ``time`` (UTC µs)."""
        rows = self.rows.filter(read_times(self.rows, KNOWN_AT) <= time)
        return replace(self, rows=rows, complete_until=min(self.complete_until, time))


def with_applied_sources(model: CanvasModel, sources: Iterable[Source]) -> CanvasModel:
    """Replaces the sources of a delayed spine with the applied ones of the same name and table."""
    if not model.spine.has_delay:
        return model
    applied = {(source.name, source.table): source for source in sources}
    spine = model.spine.map_sources(lambda each: applied.get((each.name, each.table), each))
    return replace(model, spine=spine)


def read_labeled_spine(
    model: CanvasModel,
    lake: Lake,
    plans: Sequence[ServicePlan] = (),
    sources: Iterable[Source] = (),
    *,
    now: int,
    join: Join | None = None,
    snapshots: Mapping[str, int] | None = None,
    scratch: Path | None = None,
    cache: StepCache | None = None,
) -> LabeledSpine:
    """Reads the rows whose label is complete by ``now`` (UTC µs) and within the data.

    The rows have the keys and request fields of ``plans``. ``sources`` are the applied sources.
    Tables that are not in ``snapshots`` are read at their latest. Temporary files go under
    ``scratch``. Raises BadInput or DefinitionError if the spine does not fit the data or the plans.
    """
    sources = tuple(sources)
    model = with_applied_sources(model, sources)
    spine, source = model.spine, row_source(model.spine, sources)
    check_spine_inputs(model, plans, source)
    snapshots = _resolve_snapshots(model, lake, snapshots or {})
    cached = LabelCache(cache, lake, snapshots)
    with pin_snapshots(lake, snapshots):
        labels = spine.window_labels()
        coverages = {n: measure_coverage(labels[n], lake, snapshots, now=now) for n in labels}
        if spine.schedule is None:
            all_rows = _read_table_rows(model, lake, plans, sources, snapshots)
            rows = filter_rows(model, all_rows, plans)
        else:
            source = _require_source(spine, source)
            # Entities that never become inactive outlast their source, such as a table of signups.
            label_ends = (each.until for each in coverages.values() if each.until is not None)
            all_rows = rows = regular_rows(
                source,
                spine.entity_columns,
                spine.schedule,
                lake,
                time_column=spine.time,
                where=spine.where,
                snapshots=snapshots,
                now=now,
                until=None if spine.active_within else min(label_ends, default=None),
                scratch=scratch,
                cache=cached,
            )
        maturity = _Maturity(read_times(rows, spine.time), np.ones(len(rows), np.bool_), now)
        end = end_of_inputs(spine, source, lake, snapshots[spine.place], now)
        if spine.label_delay or spine.label_known_at:
            until = _end_of_labels(spine, all_rows, source, now)
            _add_column_delay(
                maturity, spine, rows, min(until, end.time) if end and spine.label_delay else until
            )
        if end and source:
            _add_end_of_inputs(maturity, read_times(rows, source.available_at), source, end)
        for name, label in labels.items():
            coverage, prefix = coverages[name], f"Label {name}: " if name else ""
            result = cached(
                (label, rows, spine.time, repr(coverage)),
                partial(_compute_label, label, rows, lake, spine.time, join, coverage, scratch),
            )
            rows = rows.append_column(window_column(name), result.values.column(0))
            maturity.add(result.complete_at, result.is_mature, coverage.until)
            maturity.immature = max(maturity.immature, result.immature)
            maturity.notes += [each.about(name, prefix) for each in result.notes]
            maturity.remarks += [each.about(name, prefix) for each in result.warnings]
    if source is not None and spine.every is None:
        _add_arrivals(maturity, spine, rows, source)
    known_at = pa.array(maturity.known_at, to_arrow("time"), mask=maturity.known_at == NO_TIME)
    rows = rows.append_column(KNOWN_AT, known_at).filter(maturity.is_mature)
    return LabeledSpine(
        rows=select_labeled_rows(model, rows, plans),
        snapshots=snapshots,
        immature=maturity.immature,
        complete_until=maturity.until,
        notes=tuple(maturity.notes),
        remarks=(
            *maturity.remarks,
            *spine_warnings(model, plans, source, _usual_wait(spine, rows)),
            *_boundary_warnings(spine, coverages),
        ),
    )


@dataclass(frozen=True, slots=True, eq=False)
class _WindowLabel:
    """The result of ``label_rows``, in types that the step cache can store."""

    values: pa.Table
    complete_at: Ints
    is_mature: Mask
    immature: int
    notes: list[Finding]
    warnings: list[Finding]


def _compute_label(
    label: Label,
    rows: pa.Table,
    lake: Lake,
    time_column: str,
    join: Join | None,
    coverage: Coverage,
    scratch: Path | None,
) -> _WindowLabel:
    result = label_rows(
        label, rows, lake, time_column=time_column, join=join, coverage=coverage, scratch=scratch
    )
    return _WindowLabel(
        values=pa.table({"label": result.values}),
        complete_at=times_to_micros(result.complete_at),
        is_mature=result.is_mature,
        immature=result.report.immature,
        notes=result.report.notes(),
        warnings=result.report.warnings(),
    )


def _usual_wait(spine: Spine, rows: pa.Table) -> int | None:
    """Returns how long (µs) nearly all labels take, if that varies."""
    if not spine.label_known_at or not rows.num_rows:
        return None
    return int(np.quantile(read_times(rows, KNOWN_AT) - read_times(rows, spine.time), 0.95))


def _boundary_warnings(spine: Spine, coverages: Mapping[str, Coverage]) -> Iterator[Finding]:
    """Warns about totals on the rows' own times, if their code hides which period they cover."""
    for name, label in spine.label_definitions().items():
        if not isinstance(label, Label) or label.closed or label.has_late_events:
            continue
        source, start = label.source, coverages[name].start
        if (
            spine.schedule
            and source.derived
            and start
            and len(time_origins(source, source.event_time)) == 1
        ):
            step = Duration(min(Period.of(spine.every).longest, int(DAY)))
            if len(replace(spine.schedule, every=step).times(start, start)):
                yield Finding(
                    "label-boundary",
                    f"a row of {source.name} at exactly a training row's time counts as its "
                    "outcome",
                    'Set closed="right" on the label if such a row sums up the time before it, '
                    'and otherwise closed="left".',
                    subject=source.name,
                )


def was_covered(
    model: CanvasModel, lake: Lake, snapshots: Mapping[str, int], times: Ints, date: int
) -> Mask:
    """Marks the row times whose label windows were within the events known before ``date``.

    Events that arrived since may have filled a hole, but were too late for the labels.
    """
    mask = np.ones(len(times), np.bool_)
    for label in model.spine.window_labels().values():
        if label.has_late_events:
            coverage = measure_coverage(label, lake, snapshots, now=date - 1)
            mask &= coverage.has_events_for(*label.windows(times))
    return mask


def read_times(rows: pa.Table, name: str) -> Ints:
    """Returns a timestamp column in UTC µs, with ``NO_TIME`` for nulls. Raises BadInput."""
    return times_to_micros(spine_column(rows, name, "time"))


@dataclass(slots=True)
class _Maturity:
    """Combines the times at which a row and each of its labels become known."""

    known_at: Ints
    is_mature: Mask
    until: int
    immature: int = 0
    notes: list[Finding] = field(default_factory=list)
    remarks: list[Finding] = field(default_factory=list)

    def add(self, known_at: Ints, is_mature: Mask, until: int | None) -> None:
        self.known_at = np.maximum(self.known_at, known_at)
        self.is_mature &= is_mature
        self.until = self.until if until is None else min(self.until, until)


def _resolve_snapshots(model: CanvasModel, lake: Lake, pinned: Mapping[str, int]) -> dict[str, int]:
    table = model.spine.place
    snapshots = {table: pinned[table] if table in pinned else spine_table(model, lake).latest()}
    for label in model.spine.window_labels().values():
        snapshots |= label_snapshots(label, lake, {**pinned, **snapshots})
    return snapshots


def _require_source(spine: Spine, source: Source | None) -> Source:
    if source is None:
        raise BadInput(
            f"every= needs a source of events, but no source has the table {spine.place}",
            "Pass the Source to Spine instead of the table's name.",
        )
    return source


def _read_table_rows(
    model: CanvasModel,
    lake: Lake,
    plans: Sequence[ServicePlan],
    sources: Sequence[Source],
    snapshots: Mapping[str, int],
) -> pa.Table:
    table, source = spine_table(model, lake), row_source(model.spine, sources)
    columns = columns_to_read(model, plans, table)
    for name in (source.available_at, source.before_image) if source else ():
        if name and name not in columns and name in table.names():
            columns.append(name)
    sources = [*sources, *model.spine.sources()]
    return read_unique_rows(model, table, snapshots[model.spine.place], columns, sources)


def _end_of_labels(spine: Spine, rows: pa.Table, source: Source | None, now: int) -> int:
    """Returns the time up to which the table's label column is up to date."""
    if isinstance(spine.complete_until, int):
        return min(spine.complete_until, now)
    if not spine.label_delay:
        return now
    # The clock says nothing about an old export, and neither does the time at which it was loaded.
    # A table of outcomes, whose event time is later than the spine's time, reaches further.
    names = {spine.time}
    if source and not source.has_facts and source.event_time in rows.column_names:
        names.add(source.event_time)
    ends = []
    for name in names:
        times, timeline = read_times(rows, name), Timeline()
        timeline.add(times[(times != NO_TIME) & (times <= now)])
        ends += [timeline.end()] if len(timeline.counts) else []
    return max(ends, default=now)


def _add_column_delay(maturity: _Maturity, spine: Spine, rows: pa.Table, until: int) -> None:
    times = read_times(rows, spine.time)
    delay = int(spine.label_delay) if isinstance(spine.label_delay, int) else 0
    known_at, has_time = times + delay, times != NO_TIME
    is_known = has_time & (known_at <= until)
    reason = f"a label takes {duration(delay)}, and {spine.place} is complete only until"
    if spine.label_known_at:
        column = read_times(rows, spine.label_known_at)
        known_at = np.maximum(known_at, column)
        is_known &= known_at <= (maturity.until if spine.complete_until is None else until)
        if not delay:
            is_known &= column != NO_TIME
            reason = f"{spine.label_known_at} is null or after"
            maturity.remarks += _undated_label_remarks(spine, rows.filter(column == NO_TIME))
    maturity.add(known_at, is_known, until)
    maturity.immature = int((has_time & ~is_known).sum())
    if maturity.immature:
        note = (
            f"No label yet for {maturity.immature:,} of {len(rows):,} rows (immature): {reason} "
            f"{format_time(until)}."
        )
        if delay and spine.complete_until is None:
            note += " If its labels are newer than that, set complete_until= on the spine."
        maturity.notes.append(Finding("row-selection", note, subject=spine.place))


def _add_end_of_inputs(
    maturity: _Maturity, available_at: Ints, source: Source, end: DataEnd
) -> None:
    if count := int((maturity.is_mature & (available_at > end.time)).sum()):
        maturity.add(maturity.known_at, available_at <= end.time, end.time)
        maturity.immature += count
        maturity.notes.append(
            Finding(
                "row-selection",
                f"No label yet for {count:,} rows (immature): {source.name} is derived from "
                f"{end.source}, whose events end at {format_time(end.time)}",
                "If nothing is missing after that, set complete_until= on the spine.",
                subject=source.table,
            )
        )


def _undated_label_remarks(spine: Spine, undated_rows: pa.Table) -> list[Finding]:
    values = [evaluate_column(label, undated_rows) for label in spine.column_labels().values()]
    if not (count := min(pc.count(column).as_py() for column in values)):
        return []
    return [
        Finding(
            "missing-labels",
            f"Omitted {count:,} row(s) that have a label but no {spine.label_known_at}, which "
            "biases the model if only some outcomes have that time",
            "To include them, also set label_delay= to the time after which a label is final.",
            subject=spine.label_known_at,
        )
    ]


def _add_arrivals(maturity: _Maturity, spine: Spine, rows: pa.Table, source: Source) -> None:
    """Accounts for rows that arrive after their label is complete, and for retractions."""
    if source.available_at not in rows.column_names:
        return
    arrivals = read_times(rows, source.available_at)
    if spine.has_delay and source.before_image in rows.column_names:
        is_retraction = np.asarray(rows[source.before_image].fill_null(False), np.bool_)
        # A later correction must not change a row that a model could already have trained on.
        is_timely = is_retraction & (arrivals <= maturity.known_at)
        if late_count := int((is_retraction & ~is_timely & maturity.is_mature).sum()):
            maturity.remarks.append(
                Finding(
                    "label-coverage",
                    f"{late_count:,} row(s) of {source.name} were corrected or deleted after their "
                    "label was complete. They remain in the spine, along with any replacements.",
                    subject=source.name,
                )
            )
        metadata = {source.available_at, source.before_image, source.sequence, *source.id_columns}
        metadata -= {spine.time, *spine.entity_columns}
        content = rows.select([name for name in rows.column_names if name not in metadata])
        is_retracted = _match_retractions(content, arrivals, ~is_retraction, is_timely)
        maturity.is_mature &= ~is_retraction & ~is_retracted
    maturity.known_at = np.maximum(maturity.known_at, arrivals)


def _match_retractions(rows: pa.Table, arrivals: Ints, is_row: Mask, is_retraction: Mask) -> Mask:
    """Returns a mask of the rows that are retracted: the earliest equal one per retraction."""
    keys = row_identity_keys(rows, identity_columns(rows, rows))
    codes = np.asarray(keys.combine_chunks().dictionary_encode().indices)
    counts = np.bincount(codes[is_retraction], minlength=len(codes))
    order = np.flatnonzero(is_row)[np.lexsort((arrivals[is_row], codes[is_row]))]
    ranks = np.arange(len(order)) - np.searchsorted(codes[order], codes[order])
    is_retracted = np.zeros(len(codes), np.bool_)
    is_retracted[order] = ranks < counts[codes[order]]
    return is_retracted
