"""Gives logged predictions the labels that training would give them, in bounded memory."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import replace
from functools import partial
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.app.data.features import check_derived_table, create_join, request_ids, spine_from_log
from tondo.app.errors import BadInput
from tondo.app.installation.erasable_folders import erasable_folder
from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.app.installation.stores.offline import OfflineStores
from tondo.app.models.runs import load_project_model, production_model_file
from tondo.app.monitoring.quality.service.logged_outcomes import (
    LoggedOutcomes,
    OutcomeFlag,
)
from tondo.app.monitoring.quality.service.outcome_rows import (
    DEFAULT_WITHIN,
    LABEL_KNOWN_AT,
    OutcomeRows,
    match_tolerance,
    row_column,
    value_column,
)
from tondo.features.batch.queries import Ints, Mask
from tondo.features.definitions.labels import Label
from tondo.features.definitions.plan import ServicePlan
from tondo.features.durations import duration
from tondo.features.labels.coverage import measure_coverage
from tondo.features.labels.engine import LabeledRows, label_batches
from tondo.features.offline.join import create_local_join
from tondo.features.offline.shuffle.buckets import assign_buckets
from tondo.features.online.recomputing.positions import REQUEST_TIME_COLUMN
from tondo.serving.monitoring.request_batches import RequestBatches
from tondo.serving.monitoring.row_matching import (
    IS_AMBIGUOUS,
    IS_ELIGIBLE,
    ROW_TIME,
    match_rows,
)
from tondo.training.canvas import CanvasModel
from tondo.training.package.arrays import Floats
from tondo.training.rows.labeled_spine import read_times, with_applied_sources
from tondo.training.rows.spine import label_column
from tondo.training.rows.times import NO_TIME
from tondo.training.rows.weights import WEIGHT

REQUEST_ID_COLUMN = "__request_id"
_LABEL_TIME = "__label_time"
_HASH_RANGE = 1 << 31


def load_live_model(platform: MetadataAndLake, family: str) -> CanvasModel:
    """Runs a family's model file, and returns the model with the applied sources."""
    return load_project_model(platform, production_model_file(platform, family))


def request_rows(log: pa.Table, plan: ServicePlan) -> pa.Table:
    """Parses log rows into their keys, request fields, time and ID."""
    return spine_from_log(log, plan).append_column(REQUEST_ID_COLUMN, request_ids(log))


def resolve_within(model: CanvasModel, within: int | None) -> int:
    """Returns how long (µs) an outcome may take. Raises BadInput if the label says otherwise."""
    spine = model.spine
    if not spine.has_delay:
        return DEFAULT_WITHIN if within is None else within
    windows = {label.within for label in spine.window_labels().values()}
    if within not in (None, spine.delay) and windows != {within}:
        when = f"after {duration(spine.delay)}" if spine.delay else f"at {spine.label_known_at}"
        raise BadInput(
            f"--within {duration(within or 0)} conflicts with the label of {model.family}, "
            f"which is complete {when}",
            "Omit --within.",
        )
    return spine.delay


def join_outcomes(
    platform: MetadataAndLake,
    model: CanvasModel,
    plan: ServicePlan,
    requests: Iterable[pa.Table],
    *,
    within: int | None = None,
    now: int | None = None,
    may_use_cluster: bool = False,
) -> Iterator[LoggedOutcomes]:
    """Yields the outcomes of each batch of ``request_rows``, as known at ``now`` (UTC µs).

    All batches are consumed before the first result, so the number of times that a table is read
    does not depend on them. ``within`` limits the delay (µs) of a label that declares none. Raises
    BadInput if requests cannot be matched to outcomes, and NotFound for a missing table.
    """
    sources = tuple(platform.library().sources())
    model = with_applied_sources(model, sources)
    spine, now = model.spine, platform.clock.now() if now is None else now
    for name in {spine.place, *(source.table for source in spine.sources())}:
        check_derived_table(platform, name)
    with erasable_folder(platform.home) as folder:
        table = OutcomeRows(model, plan, platform.lake(), sources, resolve_within(model, within))
        batches = RequestBatches(map(partial(_select_inputs, model, table), requests), folder)
        if not batches.sizes:
            return
        if table.rules:
            rows = table.read(batches.span, now, folder)
            matches = match_rows(batches.read(), rows, table.rules, folder)
            batches.replace(_prefer_row(batch, table.row_inputs) for batch in matches)
        windows = {
            name: _label_windows(platform, label, batches, now, folder, may_use_cluster)
            for name, label in spine.window_labels().items()
        }
        for batch, *results in zip(batches.read(), *windows.values(), strict=True):
            outcomes = _BatchOutcomes(model, table, batch, now)
            for name, result in zip(windows, results, strict=True):
                outcomes.add_window(name, result)
            yield outcomes.finish()


def _select_inputs(model: CanvasModel, table: OutcomeRows, requests: pa.Table) -> pa.Table:
    names = [*table.match_columns, *table.label_inputs]
    columns = {name: requests[name] for name in names if name in requests.column_names}
    if model.spine.served:
        columns[model.spine.served] = requests[REQUEST_ID_COLUMN]
    times = requests[table.time_column]
    return pa.table({**columns, REQUEST_TIME_COLUMN: times, _LABEL_TIME: times})


def _prefer_row(matches: pa.Table, label_inputs: Iterable[str]) -> pa.Table:
    """Replaces each request's time and label inputs with those of its row, if it has one."""
    columns = dict(zip(matches.column_names, matches.columns, strict=True))
    columns[_LABEL_TIME] = pc.coalesce(matches[ROW_TIME], matches[_LABEL_TIME])
    for name in label_inputs:
        values = columns.pop(row_column(name))
        columns[name] = pc.if_else(matches[ROW_TIME].is_valid(), values, columns.get(name, values))
    return pa.table(columns)


def _label_windows(
    platform: OfflineStores,
    label: Label,
    batches: RequestBatches,
    now: int,
    folder: Path,
    may_use_cluster: bool,
) -> Iterator[LabeledRows]:
    lake = platform.lake()
    # Rows expire by the clock, even if the report is about an earlier time.
    coverage = measure_coverage(label, lake, now=max(now, platform.clock.now()))
    if coverage.until is not None:
        coverage = replace(coverage, until=min(coverage.until, now))
    return label_batches(
        label,
        batches.read,
        lake,
        coverage,
        time_column=_LABEL_TIME,
        join=create_join(platform) if may_use_cluster else create_local_join(lake),
        scratch=folder,
        review=False,
    )


class _BatchOutcomes:
    """Combines a batch's labels. An outcome is complete once all of them are."""

    def __init__(self, model: CanvasModel, table: OutcomeRows, batch: pa.Table, now: int) -> None:
        self._model, self._table, self._batch, self._now = model, table, batch, now
        self._values = {name: batch[value_column(name)] for name in model.spine.column_labels()}
        self._times = read_times(batch, _LABEL_TIME)
        self._complete_at: Ints = np.zeros(len(batch), np.int64)
        self._flags: Ints = np.zeros(len(batch), np.int64)
        self._is_pending: Mask = np.zeros(len(batch), bool)
        self._is_valid: Mask = np.ones(len(batch), bool)
        if model.spine.has_delay and table.rules:
            self._check_matches()
        if model.spine.label_delay or model.spine.label_known_at:
            self._add_column_delay()

    def _flag(self, flag: OutcomeFlag, mask: Mask) -> None:
        self._flags[mask & self._is_valid] |= flag

    def _reject(self, flag: OutcomeFlag, mask: Mask) -> None:
        self._flag(flag, mask)
        self._is_valid &= ~mask

    def _check_matches(self) -> None:
        batch, spine = self._batch, self._model.spine
        is_unmatched = batch[ROW_TIME].is_null().to_numpy()
        self._reject(OutcomeFlag.EXCLUDED, ~batch[IS_ELIGIBLE].fill_null(True).to_numpy())
        self._reject(OutcomeFlag.AMBIGUOUS, batch[IS_AMBIGUOUS].to_numpy())
        if self._table.needs_row:
            self._reject(OutcomeFlag.UNMATCHED, is_unmatched)
        self._flag(OutcomeFlag.UNTRIGGERED, is_unmatched)
        if not spine.served and not spine.window_labels():
            offsets = self._times - read_times(batch, REQUEST_TIME_COLUMN)
            self._flag(OutcomeFlag.DISTANT, offsets > match_tolerance(spine))

    def _add_column_delay(self) -> None:
        spine, until = self._model.spine, self._table.complete_until(self._now)
        delay = int(spine.label_delay) if isinstance(spine.label_delay, int) else 0
        self._complete_at = self._times + delay
        self._is_pending |= self._complete_at > until
        if spine.label_known_at:
            known_at = read_times(self._batch, LABEL_KNOWN_AT)
            self._complete_at = np.maximum(self._complete_at, known_at)
            self._is_pending |= known_at > (self._now if spine.complete_until is None else until)
            if not delay:
                self._is_pending |= (known_at == NO_TIME) & self._is_valid
                self._complete_at[known_at == NO_TIME] = 0

    def add_window(self, name: str, result: LabeledRows) -> None:
        coverage, complete_at = (
            result.report.coverage,
            result.complete_at.cast(pa.int64()).to_numpy(),
        )
        self._values[name] = result.values
        self._complete_at = np.maximum(self._complete_at, complete_at)
        self._is_pending |= coverage.until is None or complete_at > coverage.until
        self._reject(OutcomeFlag.UNCOVERED, ~result.is_mature)
        if coverage.holes:
            starts, ends = result.report.label.windows(self._times)
            for start, end in coverage.holes:
                self._flag(OutcomeFlag.NEAR_HOLE, (starts < end) & (ends > start))

    def finish(self) -> LoggedOutcomes:
        spine, is_pending = self._model.spine, self._is_pending
        # The row of a pending prediction may still arrive, so nothing else is reported about it.
        self._flags[is_pending] = OutcomeFlag.PENDING
        is_due = (self._complete_at != 0) & (self._complete_at <= self._now)
        self._flags[is_pending & is_due] |= OutcomeFlag.OVERDUE
        indices = pa.array(np.arange(len(is_pending)), mask=is_pending | ~self._is_valid)
        values = {name: self._values[name].take(indices) for name in spine.labels()}
        keys = self._table.rules[-1].columns if self._table.rules else ()
        unit = self._batch.select(self._model.row_keys or (*keys, _LABEL_TIME))
        return LoggedOutcomes(
            pa.table({"label": label_column(self._model, values)})["label"],
            self._complete_at,
            assign_buckets(unit, _HASH_RANGE),
            self._flags,
            self._weights(),
        )

    def _weights(self) -> Floats | None:
        if self._model.spine.weight is None:
            return None
        if WEIGHT not in self._batch.column_names:  # no request can be matched with a row
            return np.full(len(self._batch), np.nan)
        return np.asarray(self._batch[WEIGHT].to_numpy(), np.float64)
