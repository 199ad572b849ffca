"""Points out classes that only the newest rows have, which may mean "not known yet"."""

from __future__ import annotations

from collections.abc import Iterator

import pyarrow as pa
import pyarrow.compute as pc

from tondo.app.projects.draft.choices import Choices

_NEWEST = 0.25
_FEWEST_ROWS = 10
"""Fewer rows may all be among the newest by chance."""


def pending_label_notes(choices: Choices) -> Iterator[str]:
    """A warning for each class that first occurs in the newest quarter of the rows."""
    if not choices.time or choices.outcome.answer != "classes":
        return
    label = choices.outcome.column
    times = choices.main.columns[choices.time].values.cast(pa.int64())
    rows = pa.table({"label": label.values, "time": times}).drop_null()
    classes = rows.group_by("label").aggregate([("time", "min"), ("time", "count")])
    cutoff = pc.quantile(rows["time"], 1 - _NEWEST)[0].as_py()
    for each in classes.sort_by("label").to_pylist():
        if each["time_count"] >= _FEWEST_ROWS and each["time_min"] > cutoff:
            yield (
                f"Check: {label.name} is {each['label']!r} only in {each['time_count']:,} of the "
                "newest rows. If that means that the outcome is not known yet, empty those cells, "
                "and run init again."
            )
