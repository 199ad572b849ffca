"""Parses a deployment's logged requests once, and stores them in parts of bounded size."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from enum import IntEnum
from functools import partial
from pathlib import Path

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from tondo.app.serving.replay.service.log_json import parse_positions, parse_spine
from tondo.app.serving.replay.service.log_scan import SUBSTITUTE_LEVEL
from tondo.features.algebra.view import to_micros_array
from tondo.features.definitions.plan import ServicePlan
from tondo.features.offline.joining.engine import MAX_THREADS
from tondo.features.offline.shuffle.exchange import open_partition, write_parts
from tondo.features.online.function_use import plan_functions
from tondo.features.online.position_join.event_buckets import Mapper
from tondo.features.online.recomputing.positions import (
    AT_REQUEST_TIME,
    POSITION_PREFIX,
    UNAVAILABLE,
    Positions,
)
from tondo.features.online.recomputing.recomputed_calls import RecomputedCalls
from tondo.features.system.lake_files import prefetch_map
from tondo.training.package import Package
from tondo.training.package.answer import PREDICTION

PART_ROWS = 65_536
_STATE_PREFIX = "__state:"
_LOG_COLUMNS = ("request_id", "row", "arm", "at", "logged_at", PREDICTION)


class ValueState(IntEnum):
    """The origin of a served value. A stale value is ``COMPUTED``: it is right for its position."""

    COMPUTED = 0
    ERROR = 1
    DEFAULT = 2
    SNAPSHOT = 3


@dataclass(frozen=True, slots=True, eq=False)
class LogPart:
    """Whole requests that one version served. ``path`` is a part for a ``PositionJoin``."""

    path: Path
    version: int
    package: Package
    rows: int

    def requests(self) -> pa.Table:
        """Returns the keys, request fields and ``REQUEST_TIME_COLUMN``."""
        spine = open_partition(self.path, 0)
        return spine.select([n for n in spine.column_names if not n.startswith(POSITION_PREFIX)])

    def positions(self, role: str) -> Positions:
        """Returns the positions at which a role was served."""
        return Positions.from_columns(open_partition(self.path, 0), role)

    def log(self) -> pa.Table:
        """Returns the ids, times, predictions and feature values, under their names in the log."""
        return self.load("log")

    def save(self, name: str, table: pa.Table) -> None:
        """Stores further columns for these rows."""
        write_parts(self.path.with_suffix(f".{name}"), [table])

    def load(self, name: str) -> pa.Table:
        """Returns the columns that were saved under a name."""
        return open_partition(self.path.with_suffix(f".{name}"), 0)


def value_states(log: pa.Table, column: str) -> npt.NDArray[np.int8]:
    """Returns the ``ValueState`` of an output in each row of ``LogPart.log``."""
    if _STATE_PREFIX + column not in log.column_names:
        return np.zeros(log.num_rows, dtype=np.int8)
    return np.asarray(log[_STATE_PREFIX + column])


def group_by_version(batches: Iterable[pa.Table]) -> Iterator[tuple[int, pa.Table]]:
    """Regroups log rows into tables of one version, without splitting a request."""
    buffers, sizes = defaultdict[int, list[pa.Table]](list), Counter[int]()
    for batch in batches:
        versions = batch["version"].unique().to_pylist()
        for version in versions:
            rows = batch.filter(pc.equal(batch["version"], version)) if versions[1:] else batch
            buffers[version].append(rows)
            sizes[version] += rows.num_rows
        if sizes.total() >= PART_ROWS:
            ((version, _),) = sizes.most_common(1)
            rows = pa.concat_tables(buffers[version], promote_options="default")
            if end := int(request_starts(rows)[-1]):  # the last request may be incomplete
                buffers[version], sizes[version] = [rows.slice(end)], rows.num_rows - end
                yield version, rows.slice(0, end)
    for version, tables in buffers.items():
        yield version, pa.concat_tables(tables, promote_options="default")


def request_starts(log: pa.Table) -> npt.NDArray[np.intp]:
    """Returns the index of each request's first row. Clients may use an id more than once."""
    row_numbers = log["row"].to_numpy()
    is_start = np.append(True, row_numbers[1:] <= row_numbers[:-1])
    if not is_start.all():  # an erasure may have removed a first row
        is_start[1:] |= pc.not_equal(log["request_id"][1:], log["request_id"][:-1]).to_numpy()
    return np.flatnonzero(is_start)


def write_part(part: LogPart, rows: pa.Table) -> LogPart:
    """Parses log rows, and writes the part's files."""
    plan = part.package.plan
    spine = parse_spine(rows, plan)
    log = rows.select([*_LOG_COLUMNS, *(output.column for output in plan.outputs)])
    has_failure = np.zeros(rows.num_rows, dtype=bool)
    for column, states in _parse_states(rows, plan):
        log = log.append_column(_STATE_PREFIX + column, pa.array(states))
        has_failure |= states != ValueState.COMPUTED
    positions_by_role = parse_positions(rows["positions"], [view.role for view in plan.views])
    for view in plan.views:
        # A role has no position if the store failed, or if its key was null.
        positions = positions_by_role[view.role]
        # It also fails a request that names a time before the view's cut.
        is_too_early = to_micros_array(rows["at"]) < positions.cuts
        is_outage = (positions.versions == AT_REQUEST_TIME) & has_failure
        is_outage |= is_too_early & _has_only_errors(log, plan, view.role)
        for name in plan.key_columns.keys() & view.key_columns:
            is_outage &= spine[name].is_valid().to_numpy()
        positions.versions[is_outage] = UNAVAILABLE
        for name, values in positions.to_columns(view.role).items():
            spine = spine.append_column(name, values)
    write_parts(part.path, [spine])
    part.save("log", log)
    return part


def _has_only_errors(log: pa.Table, plan: ServicePlan, role: str) -> npt.NDArray[np.bool_]:
    """Marks the rows in which none of a role's outputs was computed."""
    columns = [output.column for output in plan.outputs if output.ref.startswith(f"{role}:")]
    mask = np.full(log.num_rows, bool(columns))
    for column in columns:
        mask &= value_states(log, column) != ValueState.COMPUTED
    return mask


def _parse_states(rows: pa.Table, plan: ServicePlan) -> Iterator[tuple[str, npt.NDArray[np.int8]]]:
    indexes = np.flatnonzero(rows["degradation"].to_numpy() >= SUBSTITUTE_LEVEL)
    if not len(indexes):
        return
    degraded_rows = rows.select(["states", "substitutes"]).take(indexes)
    for index, output in enumerate(plan.outputs):
        state, substitute = (pc.list_element(each, index) for each in degraded_rows.columns)
        states = np.zeros(rows.num_rows, dtype=np.int8)
        states[indexes[pc.equal(substitute, "snapshot").to_numpy()]] = ValueState.SNAPSHOT
        states[indexes[pc.equal(state, "error").to_numpy()]] = ValueState.ERROR
        states[indexes[pc.equal(substitute, "default").to_numpy()]] = ValueState.DEFAULT
        yield output.column, states


def group_by_plan(parts: Sequence[LogPart]) -> list[list[LogPart]]:
    """Groups the parts whose versions have the same features, each sorted by version."""
    fingerprints = {package: package.plan.fingerprint for package in {p.package for p in parts}}
    groups = defaultdict[str, list[LogPart]](list)
    for part in sorted(parts, key=lambda part: part.version):
        groups[fingerprints[part.package]].append(part)
    return [*groups.values()]


def thread_mapper() -> Mapper:
    """Returns a mapper with a thread per core."""
    return partial(prefetch_map, max_workers=min(pa.cpu_count(), MAX_THREADS))


@contextmanager
def mapper_for(plan: ServicePlan) -> Iterator[Mapper]:
    """Yields a mapper to compute a plan with. Its functions run in new processes, one at a time."""
    if not plan_functions(plan):
        yield thread_mapper()
        return
    with RecomputedCalls().active():
        yield map
