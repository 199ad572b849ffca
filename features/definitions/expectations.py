"""Data quality rules for a source's rows."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import KW_ONLY, dataclass, field
from numbers import Real

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from tondo.features.errors import DefinitionError
from tondo.features.language.derivation import error_context
from tondo.features.language.expressions import Expr, uses_query_time
from tondo.features.language.python_calls import calls_python
from tondo.features.language.types import infer_dtype
from tondo.features.language.units.conversion import Units
from tondo.features.values.checks import as_name_tuple, check_type, set_fields, validate_duration
from tondo.features.values.dtypes import DType
from tondo.features.values.frozen import ByValue, FrozenMap


@dataclass(frozen=True, slots=True, eq=False)
class Expect(ByValue):
    """Data quality rules for a source's rows.

    Args:
        rows: Conditions by description, such as ``{"the amount is positive": col("amount") > 0}``.
            A row becomes a dead letter if a condition is false. A null result passes.
        keep: Whether rows that violate a rule still count toward features.
        most: Alert if more than this fraction of a day's rows violates a rule.
        daily: Alert if a day's row count is outside this ``(min, max)`` range.
        fresh: Alert if no rows arrive for this long (µs).
        unique: A column, or a combination of columns, that must be unique across events. A stored
            row wins over a new one; within a load, the first to become available wins. Rows with
            a null in these columns never violate the rule.
    """

    rows: Mapping[str, Expr] = field(default_factory=dict)
    _: KW_ONLY
    keep: bool = False
    most: float = 0.0
    daily: tuple[int, int] | None = None
    fresh: int | None = None
    unique: str | Sequence[str] | None = None

    def __post_init__(self) -> None:
        check_type("expect=", "rows", self.rows, Mapping)
        for name, condition in self.rows.items():
            check_type("expect=", "the name of a rule", name, str)
            check_type("expect=", f"rows[{name!r}]", condition, Expr)
            if calls_python(condition):
                raise DefinitionError(
                    f"expect=: rule {name!r} calls a Python function, which could block ingestion",
                    "Use it in a feature's where(), or clean the rows in a derived table.",
                )
            if uses_query_time(condition):
                raise DefinitionError(
                    f"expect=: rule {name!r} must not depend on the request time",
                    "Compare with a column instead.",
                )
        set_fields(self, fresh=validate_duration("expect=", "fresh", self.fresh, least=1))
        check_type("expect=", "most", self.most, float | int)
        check_type("expect=", "daily", () if self.daily is None else self.daily, tuple)
        if not 0 <= self.most < 1:
            raise DefinitionError(
                f"expect=: {self.most} is not a valid fraction",
                "Use a number in [0, 1), such as 0.01.",
            )
        if self.daily is not None and (
            len(self.daily) < 2
            or not all(isinstance(n, Real) for n in self.daily[:2])
            or not 0 <= self.daily[0] <= self.daily[1]
        ):
            raise DefinitionError(
                f"expect=: {self.daily} is not a valid (min, max) range",
                "For example, use daily=(1_000, 50_000).",
            )
        set_fields(self, rows=FrozenMap(self.rows))
        if self.unique is not None:
            names = as_name_tuple(self.unique)
            if not names or len(set(names)) != len(names):
                raise DefinitionError(
                    "expect=: unique= must list one or more distinct columns",
                    "List each column once.",
                )
            set_fields(self, unique=names)

    def check(self, source: str, columns: Mapping[str, DType]) -> None:
        """Type-checks the rules against a source's columns. Raises DefinitionError."""
        for name in self.unique or ():
            if name in columns and (columns[name] == "float" or "<" in columns[name]):
                raise DefinitionError(
                    f"source {source!r}: unique= does not support column {name!r} "
                    f"of type {columns[name]}",
                    "Use int, str, bool or time columns.",
                )
        for name, condition in self.rows.items():
            with error_context(f"source {source}: expect[{name!r}]"):
                dtype = infer_dtype(Units(columns).convert(condition), columns)
            if dtype != "bool":
                raise DefinitionError(
                    f"source {source!r}: rule {name!r} must be a boolean expression, got {dtype}",
                    "Compare the value, as in col('amount') > 0.",
                )

    def reasons(
        self, columns: Mapping[str, pa.Array], types: Mapping[str, DType]
    ) -> dict[int, str]:
        """Returns the first violated rule of each failing row, by row index."""
        from tondo.features.language.compile_columns import compile_columns

        violations: dict[int, str] = {}
        for name, condition in self.rows.items():
            inputs = {column: columns[column] for column in condition.names()}
            count = len(next(iter((inputs or columns).values())))
            times = pa.nulls(count, pa.timestamp("us", tz="UTC"))
            values = compile_columns(Units(types).convert(condition), types)(inputs, times).values
            for row in np.flatnonzero(_is_false(values)).tolist():
                violations.setdefault(row, f"not as expected: {name}")
        return violations


def _is_false(values: pa.Array) -> npt.NDArray[np.bool_]:
    return ~np.asarray(values.fill_null(True).to_numpy(zero_copy_only=False), dtype=np.bool_)
