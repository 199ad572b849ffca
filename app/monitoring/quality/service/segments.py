"""Builds per-segment histograms, so that each segment is compared with its own baseline."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc

from tondo.app.errors import BadInput, NotFound
from tondo.app.monitoring.quality.service.training_rows import sample_training_rows
from tondo.features.offline.shuffle.row_sample import RowSample
from tondo.features.values.naming import did_you_mean
from tondo.serving.monitoring.drift import Histogram
from tondo.serving.monitoring.input_counts import reference_histogram
from tondo.training.package.baseline import bins_of, text_bins, values_for_binning, with_codes
from tondo.training.package.columns import input_values

MAX_SEGMENTS = 50
"""The maximum number of segments. The segments with the most training rows are selected."""
Histograms = Mapping[str, Histogram]
BinEdges = tuple[float, ...]
StringBins = tuple[tuple[str, ...], BinEdges]
"""A string column's categories and the bin edges for their integer codes."""


def reference_rows(
    training_sets_dir: Path, set_id: str, segment: str, *, is_refit: bool = False
) -> RowSample:
    """Samples a model's training rows, because packages store no per-segment histograms.

    Raises NotFound if the training set was deleted, and BadInput if the segment column is unknown.
    """
    try:
        sample = sample_training_rows(training_sets_dir / set_id, is_refit=is_refit)
    except NotFound as error:
        raise NotFound(
            f"training set {set_id or '(not recorded)'} is missing, so segments have no baseline",
            "Train the model again, or remove the segment from the monitor.",
        ) from error
    if segment not in sample.rows.column_names:
        names = [name for name in sample.rows.column_names if "__" not in name]
        raise BadInput(
            f"segment column {segment!r} not found in the training data",
            did_you_mean(segment, names, "columns"),
        )
    return sample


def segment_histograms(
    reference: pa.Table,
    window_rows: pa.Table,
    segment: str,
    columns: Mapping[str, StringBins | None],
    coded: Collection[str] = (),
) -> tuple[Mapping[str, Histograms], Mapping[str, Histograms]]:
    """Returns matching baseline and window histograms, keyed by ``column=value``.

    Numeric columns are binned by each segment's deciles, and string columns use the given edges.
    ``coded`` lists integer-coded categorical columns, where any unseen code is a new category.
    """
    segments = dict(_split_by_segment(reference, segment, MAX_SEGMENTS))
    baselines = {
        name: {
            c: _build_baseline(rows, c, string_bins, c in coded)
            for c, string_bins in columns.items()
        }
        for name, rows in segments.items()
    }
    windows = {
        name: {
            c: baselines[name][c].count(
                values_for_binning(rows, c, string_bins[0] if string_bins else None, True)
            )
            for c, string_bins in columns.items()
        }
        for name, rows in _split_by_segment(window_rows, segment, None)
        if name in baselines
    }
    return baselines, windows


def _build_baseline(
    rows: pa.Table, column: str, string_bins: StringBins | None, has_codes: bool
) -> Histogram:
    if string_bins is None:
        values = input_values(rows, column)
        bins = bins_of(values)
        return reference_histogram(with_codes(bins, values, is_float=True) if has_codes else bins)
    return reference_histogram(text_bins(rows.column(column), *string_bins))


def _split_by_segment(
    rows: pa.Table, segment: str, limit: int | None
) -> Iterator[tuple[str, pa.Table]]:
    """Yields each segment's name and rows, largest segment first. Null values are skipped."""
    counts = pc.value_counts(rows.column(segment).drop_null().combine_chunks()).to_pylist()
    counts.sort(key=lambda pair: (-pair["counts"], str(pair["values"])))
    for pair in counts[:limit]:
        value = pa.scalar(pair["values"], rows.schema.field(segment).type)
        yield f"{segment}={pair['values']}", rows.filter(pc.equal(rows.column(segment), value))
