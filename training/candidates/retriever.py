"""Finds the candidates of many queries, as serving would have at each query's time."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa

from tondo.features.algebra.entity_keys import event_keys
from tondo.features.algebra.view import to_micros_array
from tondo.features.batch.queries import Mask
from tondo.features.definitions.plan import ServicePlan
from tondo.features.derived.side_tables import locate_plan
from tondo.features.errors import BadInput
from tondo.features.offline.events import open_event_table
from tondo.features.offline.lake import Lake
from tondo.features.values.distinct import sorted_distinct
from tondo.features.values.dtypes import to_arrow
from tondo.training.package.arrays import Ints
from tondo.training.package.candidates.index import ItemIndex, build_index
from tondo.training.package.candidates.plan import EXCLUDE_COUNT, CandidatePlan
from tondo.training.package.candidates.selection import QUERY, gather_candidates
from tondo.training.package.candidates.vectors import Encoder
from tondo.training.package.columns import compute_column, output_types
from tondo.training.package.plan_pruning import narrow_plan
from tondo.training.rows.groups import group_ids

MAX_INDEXED_ROWS = 500_000_000
"""The limit on items × distinct times, each of which needs a vector."""
_JOIN_ROWS = 1_000_000
_QUERY_BATCH = 1_000
"""How many queries' lists are Python objects at a time."""


@dataclass(frozen=True, eq=False)
class Retriever:
    """Reads a plan's candidates from the lake.

    Attributes:
        towers: The folder of the two-tower version's package, if the plan has one.
        join: Adds a plan's features to rows, as of their ``time_column``, at ``snapshots``.
    """

    plan: CandidatePlan
    towers: Path
    lake: Lake
    join: Callable[[ServicePlan, pa.Table], pa.Table]
    time_column: str
    snapshots: Mapping[str, int] = field(default_factory=dict)

    def candidates(self, queries: pa.Table, index_times: Ints | None = None) -> pa.Table:
        """Returns ``QUERY`` and the plan's ``filled_columns``, by query and in serving's order.

        ``index_times`` are the times (UTC µs) of each query's index, by default the query's own.
        """
        features = self.features(self.plan.offline_query_plan, queries)
        if self.plan.nearest is None:
            parts = [*self.gather(features, np.arange(len(queries)), None)]
        else:
            if index_times is None:
                index_times = to_micros_array(queries[self.time_column])
            times, parts = sorted_distinct(index_times), []
            for time, index in zip(times, self.indexes(times), strict=True):
                parts += self.gather(features, np.flatnonzero(index_times == time), index)
        pairs = pa.concat_tables([self.schema.empty_table(), *parts]).sort_by(QUERY)
        return pairs.filter(self.meets_condition(queries, pairs))

    def meets_condition(self, queries: pa.Table, pairs: pa.Table) -> Mask:
        """Marks the pairs whose item exists and passes the filter at the query's time."""
        plan = self.plan.filter_plan
        rows = pair_rows(queries.select(self._inputs(plan, queries)), pairs)
        rows, ids = rows.select(self._inputs(plan, rows)), np.arange(len(rows))
        if not any(map(pa.types.is_nested, rows.schema.types)):  # many users share an item and time
            ids = group_ids(rows, rows.column_names)
            rows = rows.take(np.unique(ids, return_index=True)[1])
        values = compute_column(self.plan.condition, output_types(plan), self.features(plan, rows))
        return np.asarray(values.fill_null(False), np.bool_)[ids]

    def features(self, plan: ServicePlan, rows: pa.Table) -> pa.Table:
        """Returns a plan's outputs for each row."""
        types = output_types(plan)
        if not len(rows):
            return pa.table({name: pa.array([], to_arrow(dtype)) for name, dtype in types.items()})
        return self.join(plan, rows.select(self._inputs(plan, rows))).select([*types])

    def indexes(self, times: Ints) -> Iterator[ItemIndex]:
        """Yields the index as of each time (UTC µs). Raises BadInput if there are too many."""
        assert self.plan.nearest is not None
        plan, keys = self.plan, self._item_keys
        if len(times) * len(keys) > MAX_INDEXED_ROWS:
            raise BadInput(
                f"{len(keys):,} items at {len(times):,} different times need more than "
                f"{MAX_INDEXED_ROWS:,} vectors",
                "Use fewer times, such as one for each week.",
            )
        encoder = Encoder(self.plan.nearest, "item", self.towers)
        step = max(1, _JOIN_ROWS // max(1, len(keys)))
        for start in range(0, len(times), step):
            batch = times[start : start + step]
            rows = {
                plan.item: pa.concat_arrays([keys] * len(batch)),
                self.time_column: pa.array(np.repeat(batch, len(keys)), to_arrow("time")),
            }
            features = self.features(plan.index_plan, pa.table(rows))
            for number in range(len(batch)):
                items = features.slice(number * len(keys), len(keys)).append_column(plan.item, keys)
                yield build_index(plan, items, encoder)

    def gather(
        self, features: pa.Table, numbers: Ints, index: ItemIndex | None
    ) -> Iterator[pa.Table]:
        """Yields the unfiltered candidates of some rows with ``offline_query_plan``'s features.

        A row has none if its items to exclude are unknown.
        """
        if self.plan.exclude:
            numbers = numbers[np.asarray(features[EXCLUDE_COUNT].is_valid())[numbers]]
        for start in range(0, len(numbers), _QUERY_BATCH):
            batch = numbers[start : start + _QUERY_BATCH]
            rows = features.take(batch)
            vectors = None if index is None else self._query_encoder.encode_table(rows)
            lists = [
                gather_candidates(self.plan, row, index, None if vectors is None else vectors[n])
                for n, row in enumerate(self._served_values(rows))
            ]
            columns = (
                np.repeat(batch, [*map(len, lists)]),
                [item for items in lists for item in items],
                [score for items in lists for score in items.values()],
            )
            yield pa.table(dict(zip(self.schema.names, columns, strict=False)), self.schema)

    def _served_values(self, rows: pa.Table) -> list[dict[str, Any]]:
        """Returns the lists and the filter's arguments as a replica has them."""
        names = {*self.plan.lists, *self.plan.exclude, *self.plan.filter_arguments}
        columns = {
            name: (column.cast(pa.int64()) if pa.types.is_timestamp(column.type) else column)
            for name, column in zip(rows.column_names, rows.columns, strict=True)
            if name in names
        }
        return pa.table(columns).to_pylist() if columns else [{}] * len(rows)

    def _inputs(self, plan: ServicePlan, rows: pa.Table) -> list[str]:
        names = {self.time_column, *plan.key_columns, *plan.request_columns, *plan.optional_columns}
        return [name for name in rows.column_names if name in names]

    @cached_property
    def schema(self) -> pa.Schema:
        """The columns of the candidates."""
        types = pa.int64(), to_arrow(self.plan.item_dtype), pa.float64()
        return pa.schema(zip((QUERY, *self.plan.filled_columns), types, strict=False))

    @cached_property
    def _query_encoder(self) -> Encoder:
        assert self.plan.nearest is not None
        return Encoder(self.plan.nearest, "query", self.towers)

    @cached_property
    def _item_keys(self) -> pa.Array:
        """Every item that the catalog's source has ever named. Its features say when it existed."""
        plan = locate_plan(self.lake, narrow_plan(self.plan.plan, self.plan.exists.names()))
        view = plan.views[0].view
        table = open_event_table(view.source, self.lake)
        snapshot = self.snapshots.get(view.source.table)
        chunks = table.pieces(table.latest() if snapshot is None else snapshot, view.key_inputs)
        keys = [event_keys(view, chunk)[0].unique() for chunk in chunks]
        return pa.chunked_array(keys, to_arrow(self.plan.item_dtype)).unique().drop_null()


def pair_rows(queries: pa.Table, pairs: pa.Table) -> pa.Table:
    """Returns the pairs with the other columns of their queries."""
    names = [name for name in queries.column_names if name not in pairs.column_names]
    rows = queries.select(names).take(pairs[QUERY])
    return pa.table([*rows.columns, *pairs.columns], [*names, *pairs.column_names])
