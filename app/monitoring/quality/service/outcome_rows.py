"""Finds the training row that each logged request stands for.

A request and its event, such as a purchase, rarely have the same timestamp. Labeling the row
instead of the request makes live labels equal training labels, and keeps the event from being its
own outcome.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.app.errors import BadInput
from tondo.features.algebra.view import valid_events
from tondo.features.batch.join import spine_column
from tondo.features.batch.timeline import Timeline
from tondo.features.definitions.horizon import FORECAST_TIME
from tondo.features.definitions.periods import Period
from tondo.features.definitions.plan import ServicePlan
from tondo.features.definitions.sources import Source
from tondo.features.durations import DAY, MINUTE
from tondo.features.offline.joining.snapshots import pin_snapshots
from tondo.features.offline.lake import Condition, Lake
from tondo.features.offline.shuffle.buckets import assign_buckets
from tondo.features.offline.shuffle.spill import SPILL_BUCKETS, SpillBuffer
from tondo.features.online.recomputing.positions import REQUEST_TIME_COLUMN
from tondo.serving.monitoring.row_matching import (
    IS_ELIGIBLE,
    ROW_TIME,
    UNLIMITED,
    MatchRule,
)
from tondo.training.canvas import CanvasModel
from tondo.training.definition.spine_checks import row_source
from tondo.training.rows.forecast_rows import map_times
from tondo.training.rows.labeled_spine import read_times
from tondo.training.rows.spine import evaluate_column, spine_table
from tondo.training.rows.times import NO_TIME
from tondo.training.rows.weights import WEIGHT, weights_to_float
from tondo.training.spine_definition import Spine

DEFAULT_WITHIN = 7 * DAY
"""How long after a request the row with its label column may be, by default."""
LABEL_KNOWN_AT = "__label_known_at"
_MAX_TOLERANCE = 15 * MINUTE


def value_column(name: str) -> str:
    """Returns the column that holds a matched row's label of this name."""
    return f"__value_{name}"


def row_column(name: str) -> str:
    """Returns the column that holds a matched row's input to a ``Label``."""
    return f"__input_{name}"


def match_tolerance(spine: Spine) -> int:
    """Returns how far apart (µs) a request and the event that triggered it may be stamped."""
    lengths = [Period.of(label.within).longest for label in spine.window_labels().values()]
    return min([_MAX_TOLERANCE, *(length // 10 for length in lengths)])


class OutcomeRows:
    """A spine's table, and the ``rules`` that match requests to its rows.

    There are no rules if the rows are regular. ``needs_row`` is true if a request without a row
    cannot be labeled. ``time_column`` has the time that a request is about. Raises BadInput if the
    requests lack the columns for that.
    """

    def __init__(
        self,
        model: CanvasModel,
        plan: ServicePlan,
        lake: Lake,
        sources: Sequence[Source],
        within: int,
    ) -> None:
        self._spine = spine = model.spine
        self.time_column = FORECAST_TIME if plan.horizon else REQUEST_TIME_COLUMN
        self._grid = plan.horizon and plan.horizon.grid
        self._lake, self._table = lake, spine_table(model, lake)
        self._snapshot, self._names = self._table.latest(), set(self._table.names())
        self._source, self._timelines = row_source(spine, sources), dict[str, Timeline]()
        self._types = {**plan.key_columns, **plan.request_columns, **plan.optional_columns}
        self._types |= {spine.served: "str"} if spine.served else {}
        windows = spine.window_labels().values()
        self.label_inputs = tuple(dict.fromkeys(n for each in windows for n in each.row_columns))
        # A recommender's rows are its queries. Their own item, if any, is not the one to label.
        self._item, self._keys = model.item if model.candidates else "", model.row_keys
        self.row_inputs = tuple(name for name in self.label_inputs if name != self._item)
        missing = [name for name in self.label_inputs if name not in self._types]
        # With closed="right", rows of another table coincide with events that must not count.
        self.needs_row = bool(missing or spine.column_labels() or spine.served) or (
            spine.every is None
            and any(each.closed == "right" and each.source.table != spine.place for each in windows)
        )
        if spine.every is not None and missing:
            raise BadInput(
                f"requests for {plan.name} have no field {missing[0]!r}, which the label needs",
                "Add a feature with that key to the service, and train the model again.",
            )
        self.rules = [] if spine.every is not None else self._build_rules(plan, within)
        if self.needs_row and not self.rules:
            raise BadInput(
                f"{spine.place} has no column that can be joined to predictions",
                "Set served= in the model's spine to the request ID column.",
            )
        if spine.has_delay and spine.column_labels() and self._source and self._source.before_image:
            raise BadInput(
                f"{spine.place} has a before_image, so a request may match a retracted label",
                "Define the outcome as a Label, or load it into a source without before_image=.",
            )

    def _build_rules(self, plan: ServicePlan, within: int) -> list[MatchRule]:
        spine, tolerance = self._spine, match_tolerance(self._spine)
        if spine.served:
            limit = UNLIMITED if spine.has_delay else within - 1
            return [MatchRule((spine.served,), UNLIMITED, limit, not spine.window_labels())]
        required = plan.required_columns[0] | plan.required_columns[1]
        required.pop(self._item, None)
        fields = tuple(n for n, dtype in required.items() if n in self._names and "<" not in dtype)
        # A float, such as a distance, may have been rounded on its way into the table. Rows that
        # have its exact value come first.
        keys = tuple(name for name in fields if required[name] != "float")
        if self._grid:  # the row of any other period is no outcome, and plans may have changed
            return [MatchRule(tuple(name for name in keys if name in plan.key_columns), 0, 0)]
        ids = self._source.id_columns if self._source else ()
        if not spine.has_delay:
            column_sets = dict.fromkeys([fields, keys]) if keys else ()
            rules = [MatchRule(columns, 0, within - 1) for columns in column_sets]
            has_ids = ids and {*ids} <= plan.optional_columns.keys()
            return (
                [MatchRule(ids, DEFAULT_WITHIN, within - 1, is_final=True), *rules]
                if has_ids
                else rules
            )
        base = (() if self.needs_row else self._keys) or keys
        after = tolerance if spine.window_labels() else DEFAULT_WITHIN - 1
        rules = [
            # If a request names its event, no other event may stand in for it.
            MatchRule(
                tuple(dict.fromkeys([*base, *names])),
                DEFAULT_WITHIN,
                DEFAULT_WITHIN,
                is_final=names == ids,
            )
            for names in (ids, (spine.time,))
            if names and {*names} <= self._types.keys()
        ]
        rules += [
            MatchRule(tuple(dict.fromkeys([*base, *names])), tolerance, limit)
            for names, limit in ((fields, tolerance), (fields, after), (keys, tolerance))
        ]
        return list(dict.fromkeys([*rules, MatchRule(base, tolerance, after)])) if base else []

    @property
    def match_columns(self) -> list[str]:
        """The columns that any rule compares."""
        return list(dict.fromkeys(name for rule in self.rules for name in rule.columns))

    def read(self, span: tuple[int, int], now: int, folder: Path) -> Iterator[pa.Table]:
        """Yields the rows known by ``now`` that can match a request within ``span`` (UTC µs)."""
        spine, source = self._spine, self._source
        start = span[0] - max(rule.before for rule in self.rules)
        end = span[1] + max(rule.after for rule in self.rules)
        end = self._grid.around(end)[2] - 1 if self._grid else end
        is_dated = source is not None and not source.has_facts
        times = {source.event_time, source.available_at} if source and is_dated else set()
        expressions = [*spine.column_labels().values(), spine.where, spine.weight_expression]
        columns = {spine.time, *self.match_columns, *self.row_inputs, *(times & self._names)}
        columns |= {name for each in expressions if each is not None for name in each.names()}
        columns |= {spine.label_known_at} - {""}
        filters = [Condition(spine.time, ">=", start), Condition(spine.time, "<=", end)]
        reads_all = spine.label_delay or spine.served  # the last row shows how far labels reach
        with pin_snapshots(self._lake, {spine.place: self._snapshot}):
            for rows in self._unique_rows(columns, () if reads_all else filters, folder):
                self._track_end(rows, now)
                row_times = read_times(rows, spine.time)
                is_needed = (row_times >= start) & (row_times <= end)
                if source and len(times & self._names) > 1:
                    is_needed &= read_times(rows, source.available_at) <= now
                yield self._select_values(rows.filter(is_needed))

    def _unique_rows(
        self, columns: set[str], filters: Sequence[Condition], folder: Path
    ) -> Iterable[pa.Table]:
        """Returns batches with the same copy of each event that training uses."""
        source = self._source
        has_ids = source is not None and source.id_columns and source.schema
        deciding = {*source.deciding_columns(columns)} if source and has_ids else set()
        if source is None or not deciding or not deciding <= self._names:
            return self._table.pieces(self._snapshot, sorted(columns), filters)
        # An event that is too late for features is still a label.
        unlimited, ids = replace(source, lateness=None), source.id_columns
        buffer = SpillBuffer(folder, lambda rows: assign_buckets(rows.select(ids), SPILL_BUCKETS))
        # The copy that counts may have another time, unless the time is part of the ID.
        filters = filters if self._spine.time in ids else ()
        for rows in self._table.pieces(self._snapshot, sorted(columns | deciding), filters):
            buffer.add(rows)
        return (valid_events(rows, unlimited) for _, rows in buffer.drain())

    def _select_values(self, rows: pa.Table) -> pa.Table:
        spine = self._spine
        columns = {name: spine_column(rows, name, self._types[name]) for name in self.match_columns}
        times = spine_column(rows, spine.time, "time")
        columns[ROW_TIME] = map_times(times, self._grid.floor_all) if self._grid else times
        columns |= {row_column(name): rows[name] for name in self.row_inputs}
        if spine.label_known_at:
            columns[LABEL_KNOWN_AT] = spine_column(rows, spine.label_known_at, "time")
        if (weight := spine.weight_expression) is not None:
            columns[WEIGHT] = weights_to_float(evaluate_column(weight, rows))
        is_eligible = pa.array(np.ones(len(rows), dtype=bool))
        if spine.where is not None:
            is_eligible = evaluate_column(spine.where, rows).fill_null(False)
        for name, label in spine.column_labels().items():
            columns[value_column(name)] = evaluate_column(label, rows)
            if not spine.has_delay:
                is_eligible = pc.and_(is_eligible, columns[value_column(name)].is_valid())
        selected = pa.table({**columns, IS_ELIGIBLE: is_eligible})
        # A delayed row without a label stays, or its request would get the next row's label.
        return selected if spine.has_delay else selected.filter(is_eligible)

    def _track_end(self, rows: pa.Table, now: int) -> None:
        if not self._spine.label_delay:
            return
        names = {self._spine.time, self._source.event_time if self._source else ""}
        for name in names.intersection(rows.column_names):
            times = read_times(rows, name)
            timeline = self._timelines.setdefault(name, Timeline())
            timeline.add(times[(times != NO_TIME) & (times <= now)])

    def complete_until(self, now: int) -> int:
        """Returns the time up to which the label column is up to date. Call it after ``read``."""
        if isinstance(self._spine.complete_until, int):
            return min(self._spine.complete_until, now)
        timelines = self._timelines.values()
        return max((timeline.end() for timeline in timelines if len(timeline.counts)), default=now)
