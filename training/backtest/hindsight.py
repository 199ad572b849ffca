"""Checks that the data says when each value became known, which a backtest depends on."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import replace

import numpy as np
import pyarrow as pa

from tondo.features.definitions.facts import ARRIVAL_COLUMN
from tondo.features.definitions.sources import Source
from tondo.features.definitions.views import joined_views
from tondo.features.durations import DAY, HOUR, MINUTE, SECOND, Duration, duration
from tondo.features.errors import BadInput
from tondo.features.findings import Finding
from tondo.features.offline.ingest import REPLACED_AT_KEY
from tondo.features.offline.lake import Lake
from tondo.training.backtest.dates import format_date, read_times
from tondo.training.canvas import CanvasModel
from tondo.training.rows.spine import KNOWN_AT

_MIN_DELAYED_FRACTION = 0.99
_MIN_OUTCOME_DELAY = MINUTE
"""A row that arrives sooner was merely in transit, and its label may have been filled in later."""


def with_label_delay(model: CanvasModel, delay: int | None) -> CanvasModel:
    """Applies ``--label-delay``. Raises BadInput if the model's rows cannot be backtested."""
    spine = model.spine
    if spine.time == ARRIVAL_COLUMN:
        raise BadInput(
            f"{model.family} cannot be backtested, because its spine has no time column",
            "Set the timestamp column with Spine(time=…).",
        )
    if delay is None:
        return model
    if not spine.column_labels():
        raise BadInput(
            f"--label-delay does not apply to {model.family}, whose Label says when it is known",
            "Remove --label-delay. To wait longer for late events, set wait= on the Label.",
        )
    if isinstance(spine.label_delay, int) and delay < spine.label_delay:
        raise BadInput(
            f"--label-delay is shorter than the {duration(spine.label_delay)} that {model.family} "
            "declares, so folds would learn labels before they were known",
            "Remove --label-delay, or change label_delay= on the spine.",
        )
    return replace(model, spine=replace(spine, label_delay=Duration(delay)))


def check_label_timing(model: CanvasModel, rows: pa.Table, source: Source | None) -> list[Finding]:
    """Raises BadInput unless it is known when a label column got its value. Returns warnings."""
    spine = model.spine
    if not spine.column_labels() or spine.label_delay is not None or spine.label_known_at:
        return []
    if spine.has_delay:
        return [
            Finding(
                "backtest-method",
                f"Label columns are assumed to be known after {duration(spine.delay)}, too.",
            )
        ]
    delays = read_times(rows, KNOWN_AT) - read_times(rows, spine.time)
    median = int(np.median(delays))
    is_delayed = np.mean(delays > 0) >= _MIN_DELAYED_FRACTION and median >= _MIN_OUTCOME_DELAY
    if source is None or source.has_facts or not is_delayed:
        raise BadInput(
            f"{model.family} does not say when its label becomes known, so a backtest could train "
            "on outcomes from the future",
            "Pass the time from a row until its label is final, such as --label-delay 7d (0s if it "
            "is known at once). Or set label_delay= or label_known_at= on the spine.",
        )
    unit = next(unit for unit in (DAY, HOUR, MINUTE, SECOND) if median >= 2 * unit)
    return [
        Finding(
            "backtest-method",
            f"A label counts as known when its row is available ({source.available_at}), "
            f"typically {duration(median - median % unit)} after {spine.time}",
            "If labels are filled in later, pass --label-delay.",
        )
    ]


def hindsight_warnings(
    sources: Iterable[Source], spine_table: str, lake: Lake, first_date: int
) -> Iterator[Finding]:
    """Warns of tables that may show a fold values from after its date."""
    by_table = {source.table: source for source in _with_inputs(sources)}
    for source in by_table.values():
        if source.has_facts:
            yield Finding(
                "hindsight",
                f"{source.name} has no event times, so its first load counts as always known. "
                "Values in it that changed after a fold's date leak into that fold.",
                subject=source.name,
            )
        if source.at is not None:
            yield Finding(
                "hindsight",
                f"{source.name} is an external table",
                "If its rows were updated in place, earlier folds see the new values.",
                subject=source.name,
            )
        elif source.derived is not None:
            yield Finding(
                "hindsight",
                f"{source.name} is a derived table. Earlier folds see its rows as they are "
                "now, including those that were recomputed from later data.",
                subject=source.name,
            )
    for table in sorted({spine_table, *by_table} & {*lake.tables()}):
        if table in by_table and by_table[table].derived is not None:
            continue
        replaced_at = int(lake.describe(table).summary.get(REPLACED_AT_KEY, first_date))
        if replaced_at > first_date:
            yield Finding(
                "hindsight",
                f"Rows of {table} were corrected with --replace at {format_date(replaced_at)}. "
                "That rewrites history, so earlier folds see the corrected table.",
                subject=table,
            )


def _with_inputs(sources: Iterable[Source]) -> Iterator[Source]:
    for source in sources:
        yield source
        yield from _with_inputs(role.view.source for role in joined_views(source))
