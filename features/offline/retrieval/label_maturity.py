"""Treats the rows of a label from a column as those of a ``Label``: only complete ones count."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from tondo.features.algebra.view import to_micros_array
from tondo.features.batch.join import spine_column
from tondo.features.batch.timeline import Timeline, format_time
from tondo.features.errors import BadInput
from tondo.features.findings import Finding
from tondo.features.findings.finding import Severity
from tondo.features.offline.events import open_event_table
from tondo.features.offline.lake import Condition, Lake
from tondo.features.offline.outputs import write_tables
from tondo.features.offline.retrieval.labels import Label
from tondo.features.offline.retrieval.splits import Split, reaches_later_split
from tondo.features.values.number_text import format_row_count


def complete_until(label: Label, lake: Lake, snapshot: int, now: int) -> int | None:
    """Returns when a label's events end (UTC µs), or None if they have no times."""
    source, arrivals = label.source, Timeline()
    if source.has_facts:
        return None
    is_known = [Condition(source.available_at, "<=", now)]
    for rows in open_event_table(source, lake).pieces(snapshot, [source.available_at], is_known):
        arrivals.add(to_micros_array(rows[source.available_at]))
    return arrivals.end() if len(arrivals.counts) else None


def write_mature_rows(
    label: Label,
    labeled: Path,
    out: Path,
    *,
    time_column: str,
    until: int,
    drop: bool,
    splits: Mapping[str, Split] | None,
) -> list[Finding]:
    """Copies labeled rows, without the labels whose horizon ends after ``until``. Returns notes.

    Keeping only the labels that came early would bias a model. ``drop`` omits those rows. So does a
    training set, which passes its ``splits``, as well as rows whose label reaches a later split.
    """
    immature_rows = gap_rows = 0

    def mature_part(rows: pa.Table) -> pa.Table:
        nonlocal immature_rows, gap_rows
        times = spine_column(rows, time_column, "time")
        ends = to_micros_array(pc.fill_null(times, 0)) + label.horizon
        is_immature = (ends > until) & np.asarray(times.is_valid())
        is_in_gap = ~is_immature & reaches_later_split(rows, time_column, ends, splits or {})
        immature_rows += int(is_immature.sum())
        gap_rows += int(is_in_gap.sum())
        if drop or splits is not None:
            return rows.filter(pa.array(~(is_immature | is_in_gap)))
        values = rows[label.name].take(pa.array(np.arange(len(rows)), mask=is_immature))
        return rows.set_column(rows.column_names.index(label.name), label.name, values)

    def read_parts() -> Iterator[pa.Table]:
        with pq.ParquetFile(labeled, pre_buffer=False) as file:
            yield file.schema_arrow.empty_table()
            yield from map(file.read_row_group, range(file.num_row_groups))

    write_tables(out, map(mature_part, read_parts()))
    notes = [gap_note(gap_rows)] if gap_rows else []
    if not immature_rows:
        return notes
    cause = (
        f"{label.source.name} ends at {format_time(until)}, so rows after "
        f"{format_time(until - label.horizon)}"
    )
    hint = "If no event is missing after that, use a Label with complete_until=."
    has_label = immature_rows < pq.read_metadata(labeled).num_rows
    if splits is not None and not has_label:
        raise BadInput(
            f"no row has a complete label: {cause} have only those that came early",
            f"Use earlier rows or a shorter --within. {hint}",
        )
    effect = "are omitted" if drop or splits is not None else "have no label yet"
    message = f"{cause} {effect} ({format_row_count(immature_rows)})"
    severity: Severity = "note" if has_label else "warning"
    return [*notes, Finding("immature-labels", message, hint, label.name, severity)]


def gap_note(row_count: int) -> Finding:
    """Returns the note about the rows that a training set omits between its splits."""
    return Finding(
        "row-selection",
        f"The training set omits {format_row_count(row_count)} whose label is complete only "
        "after the next split starts.",
    )
