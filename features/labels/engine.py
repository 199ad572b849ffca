"""Adds labels to rows, with one point-in-time join of their keys and times."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.batch.join import spine_column
from tondo.features.batch.queries import Mask
from tondo.features.definitions.labels import Label, max_wait
from tondo.features.errors import BadInput
from tondo.features.labels.coverage import Coverage, measure_coverage, with_lake_schema
from tondo.features.labels.mistakes import constant_warnings, label_warnings
from tondo.features.labels.plan import WINDOW_END, Outcome, WindowValues, checks_ties, label_plan
from tondo.features.labels.report import LabelReport
from tondo.features.labels.windows import RowWindows
from tondo.features.language.expressions import to_expr
from tondo.features.offline.join import Join, create_local_join
from tondo.features.offline.joining.snapshots import pin_snapshots
from tondo.features.offline.joining.spine import PART_ROWS
from tondo.features.offline.lake import Lake
from tondo.features.offline.outputs import nested_scratch_dir, write_tables
from tondo.features.values.dtypes import DType, from_arrow


@dataclass(frozen=True, slots=True)
class LabeledRows:
    """Rows, and columns in the same order.

    Attributes:
        values: The labels. They are null where ``is_mature`` is false, and for errors.
        complete_at: The time at which each label is or will be complete.
        is_mature: Whether the row has a key and a time, and the data covers its window.
    """

    rows: pa.Table
    values: pa.Array
    complete_at: pa.Array
    is_mature: Mask
    report: LabelReport


def label_rows(
    label: Label,
    rows: pa.Table,
    lake: Lake,
    *,
    time_column: str,
    join: Join | None = None,
    snapshots: Mapping[str, int] | None = None,
    now: int | None = None,
    coverage: Coverage | None = None,
    scratch: Path | None = None,
    review: bool = True,
) -> LabeledRows:
    """Labels rows that fit in memory; the events need not. See ``label_batches``.

    ``coverage`` defaults to ``measure_coverage(label, lake, snapshots, now=now)``.
    """
    starts = range(0, rows.num_rows or 1, PART_ROWS)
    parts = list(
        label_batches(
            label,
            lambda: (rows.slice(start, PART_ROWS) for start in starts),
            lake,
            coverage or measure_coverage(label, lake, snapshots, now=now),
            time_column=time_column,
            join=join,
            scratch=scratch,
            review=review,
        )
    )
    return LabeledRows(
        rows=rows,
        values=pa.concat_arrays([part.values for part in parts]),
        complete_at=pa.concat_arrays([part.complete_at for part in parts]),
        is_mature=np.concatenate([part.is_mature for part in parts]),
        report=parts[-1].report,
    )


def label_batches(
    label: Label,
    read_batches: Callable[[], Iterable[pa.Table]],
    lake: Lake,
    coverage: Coverage,
    *,
    time_column: str,
    join: Join | None = None,
    scratch: Path | None = None,
    review: bool = True,
) -> Iterator[LabeledRows]:
    """Yields each batch with its labels, in bounded memory. All share one growing report.

    ``read_batches`` is called twice, and must yield the same batches, at least one. ``join``
    defaults to this process, and temporary files go under ``scratch``.

    With ``review``, doubtful defaults of ``closed`` and ``zone`` raise BadInput, possibly after the
    last batch. If any event is later than ``wait``, a second join counts the labels that it missed.
    """
    label, join = with_lake_schema(label, lake), join or create_local_join(lake)
    label = label if review else label.with_default_closed("left")
    report, lengths, row_types = LabelReport(label, coverage), set[int](), dict[str, DType]()

    def queries() -> Iterator[pa.Table]:
        for rows in read_batches():
            windows = RowWindows(label, rows, time_column, coverage)
            if review:
                windows.check_clock_changes()
            lengths.update(pc.unique(windows.lengths[windows.is_mature]).to_pylist())
            row_types.update(outcome_column_types(label, rows))
            yield windows.queries()

    with nested_scratch_dir(scratch) as folder, ExitStack() as stack:
        stack.enter_context(pin_snapshots(lake, coverage.snapshots))
        write_tables(spine := Path(folder, "windows.parquet"), queries())
        outcome, plan_lengths = Outcome(label, row_types), sorted(lengths) or [label.delay]
        if review:
            typos = constant_warnings(label, lake, coverage.snapshots)
            report.mistakes = (*label_warnings(label), *typos)

        def join_windows(wait: int) -> _RowReader:
            plan, out = label_plan(label, plan_lengths, wait=wait), Path(folder, f"{wait}.arrow")
            result = join(plan, spine, out, time_column=WINDOW_END, snapshots=coverage.snapshots)
            report.is_coarse |= bool(result.bad_values.coarse)
            return _RowReader(stack.enter_context(pa.OSFile(str(out))))

        on_time, longest_wait = (
            join_windows(label.wait_us),
            min(coverage.max_delay, max_wait(label)),
        )
        in_hindsight = (
            join_windows(longest_wait) if review and longest_wait > label.wait_us else None
        )
        for rows in read_batches():
            windows = RowWindows(label, rows, time_column, coverage)
            columns = {name: spine_column(rows, name, dtype) for name, dtype in row_types.items()}
            joined = WindowValues(on_time.read(rows.num_rows), windows.lengths, plan_lengths)
            values, is_error = outcome.compute(joined, columns, windows.times)
            windows.count(report)
            _count_values(report, joined, values, is_error, windows.is_mature)
            if in_hindsight is not None:
                joined = WindowValues(
                    in_hindsight.read(rows.num_rows), windows.lengths, plan_lengths
                )
                final_values, _ = outcome.compute(joined, columns, windows.times)
                report.outdated += _count_differences(values, final_values)
            yield LabeledRows(rows, values, windows.completion_times(), windows.is_mature, report)
    report.check_ties()


def outcome_column_types(label: Label, rows: pa.Table) -> dict[str, DType]:
    """Returns the types of the row's columns that the outcome reads."""
    types = {}
    for name in to_expr(label.outcome).names():
        if pa.types.is_null(rows[name].type):
            types[name] = label.source.columns.get(name, "float")
            continue
        try:
            types[name] = from_arrow(rows[name].type)
        except BadInput as error:
            raise BadInput(f"the spine's column {name!r}: {error.what}", error.hint) from None
    return types


def _count_values(
    report: LabelReport, joined: WindowValues, values: pa.Array, is_error: Mask, is_mature: Mask
) -> None:
    report.errors += int((is_error & is_mature).sum())
    report.nulls += values.null_count - int(is_error.sum())
    report.with_events += joined.column("has_events").true_count
    if pa.types.is_floating(values.type):
        report.nans += pc.is_nan(values).true_count
    if checks_ties(report.label):
        report.tied += joined.column("has_tie").true_count


def _count_differences(left: pa.Array, right: pa.Array) -> int:
    if pa.types.is_nested(left.type):  # Arrow cannot compare these by row
        left, right = (pa.array(map(repr, x.to_pylist()), pa.string()) for x in (left, right))
    are_missing = pc.and_(left.is_null(nan_is_null=True), right.is_null(nan_is_null=True))
    return len(left) - int(pc.or_kleene(are_missing, pc.equal(left, right)).true_count)


class _RowReader:
    """Reads an Arrow file in batches of any size."""

    def __init__(self, file: pa.NativeFile) -> None:
        reader = pa.ipc.open_file(file)
        self._batches = map(reader.get_batch, range(reader.num_record_batches))
        self._pending = reader.schema.empty_table()

    def read(self, count: int) -> pa.Table:
        rows = self._pending
        while rows.num_rows < count:
            rows = pa.concat_tables([rows, pa.table(next(self._batches))])
        self._pending = rows.slice(count)
        return rows.slice(0, count)
