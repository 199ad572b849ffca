"""Checks whether the constants in filter conditions occur in the data."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.errors import TondoError
from tondo.features.language.compile_columns import compile_columns
from tondo.features.language.expressions import Expr
from tondo.features.language.segments import Segments
from tondo.features.language.types import infer_dtype
from tondo.features.offline.checks.spelling import MATCHERS, find_similar_value
from tondo.features.offline.checks.value_origins import TableScanner, ValueOrigin
from tondo.features.values.dtypes import DType, to_arrow
from tondo.features.values.frozen import structural_key

_SAMPLE_ROWS = 1_000_000
"""The search stops after this many rows without a similar value, to keep joins fast."""
_BATCH_ROWS = 65_536
_MAX_EXAMPLES = 5


@dataclass(slots=True, eq=False)
class ConstantSearch:
    """Tracks which of a condition's constants have been found in the data.

    ``missing`` maps each unmatched constant to a similar value, or to None. ``is_partial`` is true
    if the search stopped early, after scanning ``rows`` rows.
    """

    op: str
    origins: Sequence[ValueOrigin]
    missing: dict[Any, str | None]
    examples: list[Any] = field(default_factory=list)
    rows: int = 0
    is_partial: bool = False

    def add(self, values: pa.Array) -> None:
        """Looks for the missing constants in a batch of distinct values."""
        examples = dict.fromkeys([*self.examples, *values[:_MAX_EXAMPLES].to_pylist()])
        self.examples = [*examples][:_MAX_EXAMPLES]
        origin = self.origins[0]
        is_collection = self.op == "contains" and "<" in infer_dtype(
            origin.expr, origin.table.dtypes if origin.table else {}
        )
        op = "eq" if is_collection else self.op
        for constant, close_match in [*self.missing.items()]:
            if MATCHERS[op](values, constant).true_count:
                del self.missing[constant]
            elif close_match is None and isinstance(constant, str):
                self.missing[constant] = find_similar_value(op, constant, values)


def run_searches(searches: Sequence[ConstantSearch]) -> None:
    """Searches the data for filter constants, scanning each table at most once."""
    searches_by_table: dict[TableScanner, dict[ConstantSearch, list[Expr]]] = {}
    for search in searches:
        for origin in search.origins:
            if origin.table is None:
                search.add(_distinct_values(origin.expr, {}, pa.table({"row": [0]})))
            else:
                searches_by_table.setdefault(origin.table, {}).setdefault(search, []).append(
                    origin.expr
                )
    for table, expressions in searches_by_table.items():
        try:
            _search_table(table, expressions)
        except TondoError, pa.ArrowInvalid:  # an external table may have changed since the join
            for search in expressions:
                search.missing.clear()


def _search_table(table: TableScanner, expressions: Mapping[ConstantSearch, list[Expr]]) -> None:
    pending_searches = [search for search in expressions if search.missing]
    columns = {
        name for search in pending_searches for expr in expressions[search] for name in expr.names()
    }
    seen_values: dict[ConstantSearch, pa.Array] = {}
    rows = 0
    for batch in _read_batches(table, sorted(columns)) if pending_searches else ():
        values: dict[Any, pa.Array] = {}
        for search in pending_searches:
            if rows >= _SAMPLE_ROWS and not any(search.missing.values()):
                search.is_partial = True
                continue
            search.rows += batch.num_rows
            for expr in expressions[search]:
                if (key := structural_key(expr)) not in values:
                    values[key] = _distinct_values(expr, table.dtypes, batch)
                # Most batches repeat the categories of the one before.
                previous_values = seen_values.get(search, values[key][:0])
                search.add(values[key].filter(pc.invert(pc.is_in(values[key], previous_values))))
                seen_values[search] = values[key]
        rows += batch.num_rows
        pending_searches = [
            search for search in pending_searches if search.missing and not search.is_partial
        ]
        if not pending_searches:
            return


def _read_batches(table: TableScanner, columns: list[str]) -> Iterator[pa.Table]:
    schema = pa.schema({name: to_arrow(table.dtypes[name]) for name in columns})
    for chunk in table.read(columns):
        for start in range(0, chunk.num_rows, _BATCH_ROWS):
            yield pa.table(chunk.slice(start, _BATCH_ROWS).select(columns)).cast(schema)


def _distinct_values(expr: Expr, dtypes: Mapping[str, DType], rows: pa.Table) -> pa.Array:
    names = expr.names()
    if len(names) == 1 and "<" not in dtypes[names[0]]:
        rows = pa.table({names[0]: rows[names[0]].unique()})
    columns = {name: rows[name].combine_chunks() for name in names}
    result = compile_columns(expr, dtypes)(columns, pa.nulls(rows.num_rows, to_arrow("time")))
    values = result.values
    if pa.types.is_nested(values.type):  # contains() searches elements or keys
        values = Segments.of(values.drop_null(), keys=True).elements
    return values.unique().drop_null()
