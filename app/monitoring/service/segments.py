"""Splits a monitor's rows by a column, and compares each value with its own training rows."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc

from tondo.app.errors import BadInput, NotFound
from tondo.features.offline.training_set import load_training_set
from tondo.features.values.naming import did_you_mean
from tondo.serving.monitoring import Histogram
from tondo.serving.monitoring.input_counts import reference_histogram
from tondo.training.package.baseline import binned_values, bins_of, text_bins, with_codes
from tondo.training.package.columns import input_values

MAX_SEGMENTS = 50
"""If a column has more values, those with the most training rows are used."""
Histograms = Mapping[str, Histogram]
Edges = tuple[float, ...]
Texts = tuple[tuple[str, ...], Edges]
"""The categories of a string column, and the edges between their codes."""


def reference_rows(training_sets: Path, id: str, segment: str) -> pa.Table:
    """A model's training rows. Raises NotFound if they are gone, BadInput for an unknown column.

    A package only has histograms of all rows, so segments need the training set itself.
    """
    try:
        rows = load_training_set(training_sets / id).table("train")
    except NotFound as error:
        raise NotFound(
            f"the training set {id or '(not recorded)'} is missing, so segments have no baseline",
            "Train the model again, or remove the segment from the monitor.",
        ) from error
    if segment not in rows.column_names:
        names = [name for name in rows.column_names if "__" not in name]
        raise BadInput(
            f"the monitor splits by {segment!r}, which the training rows do not have",
            did_you_mean(segment, names, "columns"),
        )
    return rows


def segment_histograms(
    reference: pa.Table,
    window: pa.Table,
    segment: str,
    columns: Mapping[str, Texts | None],
    coded: Collection[str] = (),
) -> tuple[Mapping[str, Histograms], Mapping[str, Histograms]]:
    """Reference and window histograms with the same edges, by ``column=value``.

    Numeric columns use each segment's deciles as edges; string columns use the given edges. The
    ``coded`` columns have integer codes, so that any other number is new.
    """
    parts = dict(_split_by_segment(reference, segment, MAX_SEGMENTS))
    baselines = {
        name: {c: _reference(rows, c, texts, c in coded) for c, texts in columns.items()}
        for name, rows in parts.items()
    }
    windows = {
        name: {
            c: baselines[name][c].count(binned_values(rows, c, texts[0] if texts else None, True))
            for c, texts in columns.items()
        }
        for name, rows in _split_by_segment(window, segment, None)
        if name in baselines
    }
    return baselines, windows


def _reference(rows: pa.Table, column: str, texts: Texts | None, has_codes: bool) -> Histogram:
    if texts is None:
        values = input_values(rows, column)
        bins = bins_of(values)
        return reference_histogram(with_codes(bins, values, is_float=True) if has_codes else bins)
    return reference_histogram(text_bins(rows.column(column), *texts))


def _split_by_segment(
    rows: pa.Table, segment: str, limit: int | None
) -> Iterator[tuple[str, pa.Table]]:
    """The rows of each value, the most frequent value first; null is not a segment."""
    counts = pc.value_counts(rows.column(segment).drop_null().combine_chunks()).to_pylist()
    counts.sort(key=lambda pair: (-pair["counts"], str(pair["values"])))
    for pair in counts[:limit]:
        value = pa.scalar(pair["values"], rows.schema.field(segment).type)
        yield f"{segment}={pair['values']}", rows.filter(pc.equal(rows.column(segment), value))
