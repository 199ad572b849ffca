"""Turns the users of a batch into pairs of a user and a candidate, with their features."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq

from tondo.app.errors import BadInput
from tondo.app.models.batch.service.features import BatchJoin, read_row_groups
from tondo.features.algebra.view import to_micros_array
from tondo.features.batch.join import spine_column
from tondo.features.definitions.plan import ServicePlan
from tondo.features.findings import Finding
from tondo.features.offline.outputs import write_tables
from tondo.features.system.progress import ProgressCallback
from tondo.serving.batch import RANK
from tondo.training.candidates.queries import query_inputs
from tondo.training.candidates.retriever import Retriever
from tondo.training.package import Package
from tondo.training.package.arrays import Ints
from tondo.training.package.candidates.index import ItemIndex
from tondo.training.package.candidates.plan import EXCLUDE_COUNT, CandidatePlan
from tondo.training.package.candidates.selection import QUERY
from tondo.training.package.columns import output_types
from tondo.training.package.plan_pruning import narrow_plan


def user_plan(candidates: CandidatePlan) -> ServicePlan:
    """Returns ``offline_query_plan``, and also requires the inputs that only the ranker reads."""
    return query_inputs(candidates.plan, candidates.filled_columns, candidates.offline_query_plan)


def join_candidates(
    package: Package, join: BatchJoin, users: Path, out: Path, advance: ProgressCallback
) -> None:
    """Writes each user's candidates, with the features of the ranker and of the filter.

    ``users`` has the features of ``user_plan``. The pairs pass through a file, so that one join
    serves any number of users. Raises BadInput if the users have a column of the pairs.
    """
    candidates = package.manifest.candidates
    assert candidates is not None
    for name in sorted({*candidates.filled_columns, RANK, QUERY} & {*pq.read_schema(users).names}):
        raise BadInput(
            f"input column {name!r} conflicts with an output column",
            "With --k, each input row is a user. Remove the column, or remove --k to score pairs.",
        )

    def join_items(plan: ServicePlan, items: pa.Table) -> pa.Table:
        write_tables(path := out.with_name("items.parquet"), [items])
        return pq.read_table(join(plan, path, out.with_name("joined-items.parquet")))

    retriever = Retriever(
        plan=candidates,
        towers=package.towers,
        lake=join.platform.lake(),
        join=join_items,
        time_column=join.time_column,
        snapshots=join.snapshots,
    )
    write_tables(pairs := out.with_name("pairs.parquet"), _pairs(retriever, users, advance))
    outputs = {*output_types(package.plan), *candidates.condition.names()}
    join(narrow_plan(candidates.plan, outputs), pairs, out)


def missing_user_warnings(users: Path, answered_count: int) -> Iterator[Finding]:
    """Reports the input rows that are not in the output, since they have no candidates."""
    total, unread = pq.read_metadata(users).num_rows, 0
    if EXCLUDE_COUNT in pq.read_schema(users).names:
        unread = pq.read_table(users, columns=[EXCLUDE_COUNT])[EXCLUDE_COUNT].null_count
    if unread:
        yield Finding(
            "value-errors",
            f"{unread:,} of {total:,} input rows get no items, because a list of the items to "
            "exclude is an error",
            "Correct the events that the list cannot be computed from.",
            subject="exclude",
        )
    if empty := total - unread - answered_count:
        yield Finding(
            "row-selection",
            f"No item was found for {empty:,} of {total:,} input rows",
            "Check their keys and times. For new users, add popular items to the candidates.",
        )


def _pairs(retriever: Retriever, users: Path, advance: ProgressCallback) -> Iterator[pa.Table]:
    """Yields a few users' pairs at a time. ``QUERY`` is the user's row number in the file."""
    features = [*output_types(retriever.plan.offline_query_plan)]
    total = pq.read_metadata(users).num_rows

    def with_users(rows: pa.Table, pairs: pa.Table, offset: int) -> pa.Table:
        numbers = pairs[QUERY].to_numpy()
        rows = rows.drop_columns(features).take(numbers)
        for name in retriever.plan.filled_columns:
            rows = rows.append_column(name, pairs[name])
        return rows.append_column(QUERY, pa.array(numbers + offset))

    yield with_users(pq.read_schema(users).empty_table(), retriever.schema.empty_table(), 0)
    offset, last_index = 0, dict[int, ItemIndex]()
    for rows in read_row_groups(users):
        for numbers, index in _rows_by_index(retriever, rows, last_index):
            for pairs in retriever.gather(rows, numbers, index):
                yield with_users(rows, pairs, offset)
        offset += len(rows)
        advance("candidates", offset, total)


def _rows_by_index(
    retriever: Retriever, rows: pa.Table, last_index: dict[int, ItemIndex]
) -> Iterator[tuple[Ints, ItemIndex | None]]:
    """Yields the numbers of the rows that share a time, with the index as of that time.

    ``last_index`` keeps one index by its time, since the next rows usually have that time too.
    """
    column = spine_column(rows, retriever.time_column, "time")
    numbers, times = np.flatnonzero(column.is_valid()), to_micros_array(column.drop_null())
    if retriever.plan.nearest is None or not len(numbers):
        yield numbers, None
        return
    for time, index in last_index.items():
        yield numbers[times == time], index
    new_times = np.setdiff1d(times, np.array([*last_index], np.int64))
    for time, index in zip(new_times.tolist(), retriever.indexes(new_times), strict=True):
        last_index.clear()
        last_index[time] = index
        yield numbers[times == time], index
