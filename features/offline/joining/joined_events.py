"""Enriches a joined source's events with other entities' point-in-time features."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from tempfile import gettempdir

import pyarrow as pa

from tondo.features.batch.bad_values import BadValueCounts
from tondo.features.batch.join import prepare_join
from tondo.features.definitions.joined import join_plan
from tondo.features.definitions.plan import ServicePlan
from tondo.features.definitions.sources import Source
from tondo.features.offline.joining.engine import JoinReport, count_join_rows, join_local
from tondo.features.offline.joining.snapshots import columns_by_source, resolve_snapshots
from tondo.features.offline.joining.spine import PART_ROWS
from tondo.features.offline.lake import Condition, Lake
from tondo.features.offline.outputs import sibling_scratch_dir
from tondo.features.offline.shuffle.exchange import open_exchange, write_parts
from tondo.features.offline.stored_events import EventTable, open_stored_table
from tondo.features.system.lake_files import prefetch_map

_JOIN_THREADS = 2
MAX_IN_MEMORY_EVENTS = 1_000_000
"""The maximum number of joined events to hold in memory. Aggregates re-sort them for each batch."""


class JoinedEvents:
    """A source's table plus its joined columns, which are computed on read.

    ``snapshots`` selects the snapshots of the joined tables, and defaults to the latest.
    """

    def __init__(
        self,
        table: EventTable,
        source: Source,
        lake: Lake,
        snapshots: Mapping[str, int] | None = None,
    ) -> None:
        self._table, self._source, self._lake = table, source, lake
        self._snapshots = snapshots
        self.names, self.latest, self.as_of = table.names, table.latest, table.as_of

    def scan(
        self, snapshot: int, columns: Sequence[str], where: Sequence[Condition] = ()
    ) -> pa.Table:
        """Returns the rows in a snapshot that match all conditions."""
        return pa.concat_tables(self.pieces(snapshot, columns, where))

    def pieces(
        self, snapshot: int, columns: Sequence[str], where: Sequence[Condition] = ()
    ) -> Iterator[pa.Table]:
        """Yields a snapshot's matching rows in batches that fit in memory."""
        plan = join_plan(self._source, columns)
        if plan is None:
            yield from self._table.pieces(snapshot, columns, where)
            return
        time_column = self._source.available_at
        base_columns = [name for name in columns if name not in self._source.joined]
        required_columns = [*dict.fromkeys([*base_columns, *plan.key_columns, time_column])]
        snapshots = resolve_snapshots(plan, self._lake, self._snapshots)
        join = _join_each_batch if _has_few_events(plan, self._lake) else _join_staged
        batches = self._table.pieces(snapshot, required_columns, where)
        for rows in join(plan, self._lake, snapshots, batches, time_column):
            yield rows.select(columns)

    def count_bad_values(
        self, snapshot: int, plan: ServicePlan, where: Sequence[Condition] = ()
    ) -> tuple[BadValueCounts, int]:
        """Returns the error and NaN counts for joined columns, and the total row count."""
        time_column = self._source.available_at
        columns = [*dict.fromkeys([*plan.key_columns, time_column])]
        batches = self._table.pieces(snapshot, columns, where)
        with sibling_scratch_dir(Path(gettempdir(), "tondo-joined")) as folder:
            report = _join_all(plan, self._lake, self._snapshots, batches, time_column, folder)
        return report.bad_values, report.rows


def _has_few_events(plan: ServicePlan, lake: Lake) -> bool:
    """Checks whether a plan's events fit in memory. Returns False for external tables."""
    is_external = any(view.view.source.at is not None for view in plan.views)
    return not is_external and count_join_rows(plan, lake, pa.table({})) <= MAX_IN_MEMORY_EVENTS


def _join_each_batch(
    plan: ServicePlan,
    lake: Lake,
    snapshots: Mapping[str, int],
    batches: Iterable[pa.Table],
    time_column: str,
) -> Iterator[pa.Table]:
    """Joins each batch in memory, as of the times in ``time_column``."""
    events = {
        name: open_stored_table(source, lake).scan(snapshots[source.table], columns)
        for name, (source, columns) in columns_by_source(plan).items()
    }
    return prefetch_map(prepare_join(plan, events, time_column), batches, _JOIN_THREADS)


def _join_staged(
    plan: ServicePlan,
    lake: Lake,
    snapshots: Mapping[str, int],
    batches: Iterable[pa.Table],
    time_column: str,
) -> Iterator[pa.Table]:
    """Joins all batches as a single spine, so that each event is read only once."""
    with sibling_scratch_dir(Path(gettempdir(), "tondo-joined")) as folder:
        output_path = Path(_join_all(plan, lake, snapshots, batches, time_column, folder).out)
        result = open_exchange(
            output_path
        ).read_all()  # mapped into memory, so it outlasts the folder
    return (result.slice(start, PART_ROWS) for start in range(0, result.num_rows or 1, PART_ROWS))


def _join_all(
    plan: ServicePlan,
    lake: Lake,
    snapshots: Mapping[str, int] | None,
    batches: Iterable[pa.Table],
    time_column: str,
    folder: Path,
) -> JoinReport:
    """Joins all batches in one pass and writes the result to ``folder``."""
    write_parts(folder / "rows.arrow", batches)
    rows, output_path = open_exchange(folder / "rows.arrow").read_all(), folder / "joined.arrow"
    return join_local(
        lambda source, lake, _: open_stored_table(source, lake),  # joins cannot be nested
        plan,
        lake,
        rows,
        output_path,
        time_column=time_column,
        snapshots=snapshots,
    )
