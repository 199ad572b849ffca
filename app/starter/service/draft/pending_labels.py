"""Warns about recent labels that may be placeholders for pending outcomes."""

from __future__ import annotations

from collections.abc import Iterator

import pyarrow as pa
import pyarrow.compute as pc

from tondo.app.starter.service.draft.choices import DraftChoices

_RECENT_FRACTION = 0.25
_MIN_ROWS = 10
"""The minimum class size for a warning. A smaller class may be all recent by chance."""
_MIN_EXPECTED_ROWS = 20
"""Warn if at least this many recent rows were expected in other classes, but none are."""


def pending_label_notes(choices: DraftChoices) -> Iterator[str]:
    """Warns if a class appears only in recent rows, or all recent rows share one class."""
    if not choices.time:
        return
    label = choices.outcome.column
    times = choices.main.columns[choices.time].values.cast(pa.int64())
    rows = pa.table({"label": label.values, "time": times}).drop_null()
    notes = [*_new_class_notes(label.name, rows)] if choices.outcome.answer == "classes" else []
    yield from notes or _constant_recent_label_notes(
        label.name, rows.sort_by([("time", "descending")])
    )


def _new_class_notes(name: str, rows: pa.Table) -> Iterator[str]:
    classes = rows.group_by("label").aggregate([("time", "min"), ("time", "count")])
    cutoff = pc.quantile(rows["time"], 1 - _RECENT_FRACTION)[0].as_py()
    for group in classes.sort_by("label").to_pylist():
        if group["time_count"] >= _MIN_ROWS and group["time_min"] > cutoff:
            yield (
                f"Check: {name} is {group['label']!r} only in {group['time_count']:,} of the "
                "newest rows. If this value means the outcome is not known yet, clear those cells, "
                "and run init again."
            )


def _constant_recent_label_notes(name: str, rows_newest_first: pa.Table) -> Iterator[str]:
    if not rows_newest_first.num_rows:
        return
    labels, times = rows_newest_first["label"], rows_newest_first["time"]
    other_label_times = times.filter(pc.not_equal(labels, labels[0]))
    count = (
        len(times.filter(pc.greater(times, other_label_times[0]))) if len(other_label_times) else 0
    )
    if count * len(other_label_times) >= _MIN_EXPECTED_ROWS * (len(times) - count):
        yield (
            f"Check: {name} is {labels[0].as_py()!r} in all of the newest {count:,} rows. If their "
            "outcome is not known yet, clear those cells, and run init again."
        )
