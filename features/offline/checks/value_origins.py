"""Traces a value back through features and joined columns to the tables that it comes from."""

from __future__ import annotations

import itertools
import math
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field

import pyarrow as pa

from tondo.features.language.aggregations import Aggregation
from tondo.features.language.expressions import Call, Expr, Lit, walk
from tondo.features.language.previous import is_previous
from tondo.features.values.dtypes import DType

_SELECTOR_AGGREGATIONS = ("first", "last", "min", "max", "mode")
"""The aggregations whose result is the value of one event."""
_MAX_ORIGINS = 100


@dataclass(frozen=True, slots=True, eq=False)
class TableScanner:
    """A table's display name, column types and batch reader."""

    name: str
    dtypes: Mapping[str, DType]
    read: Callable[[list[str]], Iterable[pa.Table | pa.RecordBatch]]


@dataclass(frozen=True, slots=True, eq=False)
class ValueOrigin:
    """The origin of a value: an expression over one table's columns, or a constant."""

    expr: Expr
    table: TableScanner | None = None


@dataclass(frozen=True, slots=True)
class NameScope:
    """The columns and features that expressions can read, named as in ``Expr.names``."""

    table: TableScanner | None = None
    features: dict[str, list[ValueOrigin]] = field(default_factory=dict)

    def resolve_origins(self, value: Expr | Aggregation) -> list[ValueOrigin]:
        """Returns a value's possible origins, or an empty list if any is unknown."""
        if isinstance(value, Aggregation):
            is_selector = (
                value.kind in _SELECTOR_AGGREGATIONS and value.k is None and value.group is None
            )
            return self.resolve_origins(value.of) if is_selector and value.of is not None else []
        if isinstance(value, Lit):
            return [ValueOrigin(value)]
        if isinstance(value, Call):
            return self._resolve_call_origins(value)
        name = next(iter(value.names()), "")
        if self.table is not None and name in self.table.dtypes:
            return [ValueOrigin(value, self.table)]
        return self.features.get(name, [])

    def _resolve_call_origins(self, call: Call) -> list[ValueOrigin]:
        if is_previous(call):
            return self.resolve_origins(call.args[0])
        args = [
            self.resolve_origins(arg) for arg in (call.args[1:] if call.op == "if" else call.args)
        ]
        if not 0 < math.prod(map(len, args)) <= _MAX_ORIGINS:
            return []
        if call.op in ("if", "fill_null", "coalesce"):
            return [origin for arg in args for origin in arg if not _is_null(origin.expr)]
        is_row_expression = self.table is not None and {*call.names()} <= {*self.table.dtypes}
        is_row_expression &= not any(map(is_previous, walk(call)))
        origins = []
        for combination in itertools.product(*args):
            tables = [origin.table for origin in combination if origin.table]
            if len(tables) > 1 and not is_row_expression:
                return []
            expr = Call(call.op, tuple(origin.expr for origin in combination), call.params)
            origins.append(ValueOrigin(expr, next(iter(tables), None)))
        return origins


def _is_null(expr: Expr) -> bool:
    return isinstance(expr, Lit) and expr.value is None
