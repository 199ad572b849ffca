"""Generates the same rows in the many forms in which pandas, Polars, Arrow and Python hold them."""

from __future__ import annotations

from collections import namedtuple
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from random import Random
from typing import Any
from uuid import UUID
from zoneinfo import ZoneInfo

import numpy as np
import pandas as pd
import polars as pl
import pyarrow as pa

Values = list[Any]
Row = dict[str, Any]
Encode = Callable[[Values], Any]
BERLIN = ZoneInfo("Europe/Berlin")
LOCAL = "local"
"""Forms whose names begin like this have times without a zone, which are those of Berlin."""


def each(convert: Callable[[Any], Any], missing: Any = None) -> Encode:
    """Converts the values that are present, and writes ``missing`` for the others."""
    return lambda values: [missing if value is None else convert(value) for value in values]


def same(value: Any) -> Any:
    """The value itself."""
    return value


def series(dtype: Any, encode: Encode = list) -> Encode:
    """Makes a pandas series."""
    return lambda values: pd.Series(encode(values), dtype=dtype)


def polars(dtype: Any, encode: Encode = list) -> Encode:
    """Makes a Polars series."""
    return lambda values: pl.Series(encode(values), dtype=dtype)


def arrow(kind: Any, encode: Encode = list) -> Encode:
    """Makes an Arrow array."""
    return lambda values: pa.array(encode(values), kind)


def _alternating(*converters: Callable[[Any], Any]) -> Encode:
    return lambda values: [
        None if value is None else converters[place % len(converters)](value)
        for place, value in enumerate(values)
    ]


def _local(moment: datetime) -> datetime:
    return moment.astimezone(BERLIN).replace(tzinfo=None)


def _decimal(number: float) -> Decimal:
    return Decimal(str(number))


def _levels(values: Values) -> Values:
    return ["unused", *sorted({value for value in values if value is not None}, reverse=True)]


_ANY = {"plain": list, "NA": each(same, pd.NA)}
_NAN = {"NaN": each(same, np.nan)}
_PYTHON: dict[str, dict[str, Encode]] = {
    "str": _ANY
    | _NAN
    | {"UUID": each(UUID), "NumPy": each(np.str_), "UUID or text": _alternating(UUID, str)},
    "int": _ANY
    | _NAN
    | {"NumPy": each(np.uint16), "float": each(float, np.nan), "Decimal": each(Decimal)},
    "float": _ANY
    | {
        "Decimal": each(_decimal),
        "NumPy": each(np.float32),
        "whole": each(lambda number: int(number) if number.is_integer() else number),
        "Decimal or float": _alternating(_decimal, float),
    },
    "bool": _ANY | _NAN | {"NumPy": each(np.bool_)},
    "time": _ANY
    | {
        "Timestamp": each(lambda moment: pd.Timestamp(moment) + pd.Timedelta(999), pd.NaT),
        "text": each(datetime.isoformat),
        "zones": _alternating(
            lambda moment: moment.astimezone(BERLIN),
            lambda moment: moment.astimezone(timezone(timedelta(hours=5, minutes=45))),
        ),
        "time or text": _alternating(same, datetime.isoformat),
        "local": each(_local),
        "local NumPy": each(lambda moment: np.datetime64(_local(moment), "ns")),
        "local or zoned": _alternating(same, _local),
        "local days or times": each(lambda t: _local(t) if _local(t).hour else _local(t).date()),
    },
}
_PANDAS: dict[str, dict[str, Encode]] = {
    "str": {
        "str": series("str"),
        "string": series("string[python]"),
        "Arrow": series(pd.ArrowDtype(pa.string())),
        "category": lambda values: pd.Series(pd.Categorical(values, _levels(values))),
        "UUID category": lambda values: series(object, each(UUID))(values).astype("category"),
        "sparse": series(pd.SparseDtype(object)),
    },
    "int": {name: series(name) for name in ("Int64", "UInt8", "float16", "int32[pyarrow]")}
    | {"category": series("category"), "sparse": series("Sparse[float]", each(float, np.nan))},
    "float": {name: series(name) for name in ("Float64", "float16", "float32", "double[pyarrow]")}
    | {"category": series("category"), "sparse": series("Sparse[float]", each(float, np.nan))},
    "bool": {name: series(name) for name in ("boolean", "bool[pyarrow]", "category")},
    "time": {
        "nanoseconds": series("datetime64[ns, Asia/Tokyo]"),
        "seconds": series("datetime64[s, UTC]"),
        "Arrow": series(pd.ArrowDtype(pa.timestamp("ms", "America/New_York"))),
        "category": lambda values: series("datetime64[ns, UTC]")(values).astype("category"),
        "local": series("datetime64[ns]", each(_local)),
    },
}
_POLARS: dict[str, dict[str, Encode]] = {
    "str": {
        "String": polars(pl.String),
        "Categorical": polars(pl.Categorical),
        "Enum": lambda values: pl.Series(values, dtype=pl.Enum(_levels(values))),
        "Object": polars(pl.Object, each(UUID)),
    },
    "int": {str(kind): polars(kind) for kind in (pl.Int64, pl.UInt8, pl.UInt64, pl.Int128)}
    | {"Float64": polars(pl.Float64, each(float))},
    "float": {str(kind): polars(kind) for kind in (pl.Float64, pl.Float32)}
    | {"Decimal": polars(pl.Decimal(10, 2), each(_decimal))},
    "bool": {"Boolean": polars(pl.Boolean)},
    "time": {
        "nanoseconds": polars(pl.Datetime("ns", "UTC")),
        "zoned": lambda v: polars(pl.Datetime("ms", "UTC"))(v).dt.convert_time_zone("Asia/Tokyo"),
        "text": polars(pl.String, each(datetime.isoformat)),
        "local": polars(pl.Datetime("us"), each(_local)),
    },
}
_ARROW: dict[str, dict[str, Encode]] = {
    "str": {
        "view": arrow(pa.string_view()),
        "dictionary": lambda values: pa.array(values, pa.string()).dictionary_encode(),
        "chunks": lambda values: pa.chunked_array([values[:1], values[1:]], pa.large_string()),
    },
    "int": {
        "uint32": arrow(pa.uint32()),
        "dictionary": lambda values: pa.array(values, pa.int16()).dictionary_encode(),
    },
    "float": {"double": arrow(pa.float64()), "dec": arrow(pa.decimal128(9, 2), each(_decimal))},
    "bool": {"bool": arrow(pa.bool_())},
    "time": {unit: arrow(pa.timestamp(unit, "Europe/Berlin")) for unit in ("s", "ns")},
}


@dataclass(frozen=True)
class Extra:
    """A column that no feature reads: its values by row number, and how a library holds them.

    ``returned`` says what a value must be in a result, if not the same.
    """

    value: Callable[[int], Any]
    encode: Encode = list
    returned: Callable[[Any], Any] = same


def _mixed(number: int) -> Any:
    return ("a", 1, 2.5, True, date(2024, 1, 1))[number % 5]


def _day(number: int) -> date:
    return date(2024, 1, 1 + number)


def _as_text(values: Values) -> Values:
    return [None if value is None else str(value) for value in values]


_PYTHON_EXTRAS = {
    "nulls": Extra(lambda n: None),
    "mixed": Extra(_mixed),
    "huge": Extra(lambda n: 2**70 + n, returned=str),
    "unsigned": Extra(lambda n: 2**63 + n),
    "complex": Extra(lambda n: complex(n, 1), returned=str),
    "Decimal": Extra(lambda n: Decimal(n) / 8),
    "UUID": Extra(lambda n: UUID(int=n)),
    "date": Extra(_day),
    "time": Extra(time),
    "timedelta": Extra(timedelta),
    "bytes": Extra(lambda n: bytes([255, n])),
    "list": Extra(lambda n: list(range(n))),
    "ragged": Extra(lambda n: [n, "x"], returned=str),
    "vector": Extra(lambda n: np.array([n, 0.5]), returned=list),
    "dict": Extra(lambda n: {"a": n, "b": {"c": ["x"]}}),
    "empty dict": Extra(lambda n: {}),
    "text": Extra(lambda n: ("007", "", "NA", "né 😀")[n % 4]),
}
_PANDAS_EXTRAS = {
    "cut": Extra(
        lambda n: n * 10 + 1,
        lambda values: pd.Series(pd.cut(np.array(values, float), [0, 25, 999])),
        lambda value: "(0, 25]" if value <= 25 else "(25, 999]",
    ),
    "interval": Extra(lambda n: pd.Interval(n, n + 1.5), series("interval[float64, right]")),
    "period": Extra(lambda n: pd.Period(_day(n), "D"), series("period[D]")),
    "period category": Extra(lambda n: pd.Period(_day(n), "D"), series("category"), str),
    "timedelta64": Extra(lambda n: pd.Timedelta(n * 1001), series("timedelta64[ns]")),
    "nanoseconds": Extra(lambda n: pd.Timestamp(10**18 + n), series("datetime64[ns]")),
    "Int64": Extra(lambda n: 2**60 + n, series("Int64")),
    "float16": Extra(lambda n: n / 2, series("float16")),
    "sparse": Extra(float, series("Sparse[float]", each(float, np.nan))),
    "ordered": Extra(lambda n: n % 2, series(pd.CategoricalDtype([1, 0], ordered=True))),
    "Arrow list": Extra(lambda n: [n], series(pd.ArrowDtype(pa.list_(pa.int8())))),
}
_POLARS_EXTRAS = {
    "Null": Extra(lambda n: None, polars(pl.Null)),
    "Enum": Extra(lambda n: "ab"[n % 2], polars(pl.Enum(["b", "a"]))),
    "Array": Extra(lambda n: [n, 1], polars(pl.Array(pl.Int8, 2))),
    "List": Extra(lambda n: ["a"] * n, polars(pl.List(pl.Categorical))),
    "Struct": Extra(lambda n: {"a": str(n)}, polars(pl.Struct({"a": pl.String}))),
    "Duration": Extra(timedelta, polars(pl.Duration("ms"))),
    "Time": Extra(time, polars(pl.Time)),
    "Date": Extra(_day, polars(pl.Date)),
    "Binary": Extra(lambda n: bytes([255, n]), polars(pl.Binary)),
    "Int128": Extra(same, polars(pl.Int128)),
    "Object": Extra(lambda n: complex(n, 1), polars(pl.Object), str),
}
_ARROW_EXTRAS = {
    "map": Extra(lambda n: [("a", n)], arrow(pa.map_(pa.string(), pa.int8()))),
    "date64": Extra(_day, arrow(pa.date64())),
    "time32": Extra(time, arrow(pa.time32("s"))),
    "interval": Extra(lambda n: pa.MonthDayNano([n, 1, 0]), arrow(pa.month_day_nano_interval())),
    "views": Extra(lambda n: [str(n)], arrow(pa.list_(pa.string_view()))),
}
_FORMS = {"python": _PYTHON, "pandas": _PANDAS, "polars": _POLARS, "arrow": _ARROW}
_EXTRAS = {
    "python": _PYTHON_EXTRAS,
    "pandas": _PANDAS_EXTRAS,
    "polars": _POLARS_EXTRAS,
    "arrow": _ARROW_EXTRAS,
}
_WRONG: dict[str, Values] = {
    "str": [46, 2.5, True, object()],
    "int": [2.5, 2**70, "many", datetime(2025, 1, 1, tzinfo=UTC)],
    "float": ["n.a.?", [1.0], timedelta(1)],
    "bool": ["perhaps", 7],
    "time": ["soon", timedelta(1), True],
}
"""Values that a column of each type cannot have."""


@dataclass
class Case:
    """Rows in some form, and what a result must say of them.

    ``extras`` has the expected values of columns that no feature reads. If ``flaw`` names a column,
    the rows must be refused with that name.
    """

    rows: Any = None
    about: list[str] = field(default_factory=list)
    options: dict[str, str] = field(default_factory=dict)
    extras: dict[str, Values] = field(default_factory=dict)
    flaw: str = ""


def make_case(random: Random, rows: Sequence[Row], types: Mapping[str, str]) -> Case:
    """The rows, whose columns have these logical types, in a random form with random additions."""
    library = random.choice(["pandas", "pandas", "pandas", "polars", "polars", "python", "arrow"])
    case = Case(about=[library, f"{len(rows)} rows"])
    if not rows and random.random() < 0.4:
        empty = [[], {}, (), iter([]), pd.DataFrame(), pl.DataFrame(), pa.table({})]
        case.rows = random.choice(empty)
        case.about.append(f"no columns, {type(case.rows)}")
        return case
    if rows and library in ("python", "pandas") and random.random() < 0.15:
        case.flaw = random.choice(list(types))
    columns: dict[Any, Any] = {}
    for name, dtype in types.items():
        values = [row[name] for row in rows]
        if name == case.flaw:
            values[random.randrange(len(rows))] = wrong = random.choice(_WRONG[dtype])
            case.about.append(f"{name} has {wrong!r}")
            columns[name] = values if library == "python" else series(object)(values)
        else:
            columns[name] = _encoded(random, case, library, name, dtype, values)
    for place in range(random.randrange(4)):
        label: Any = f"extra {place}"
        if library in ("python", "pandas") and random.random() < 0.3:
            label = random.choice([place, place + 0.5, ("sum", f"x{place}"), _day(place)])
        elif place == 0 and random.random() < 0.1:
            label = ""
        columns[label] = _extra(random, case, library, str(label), len(rows))
    order = random.sample(list(columns), len(columns))
    case.rows = _CONTAINERS[library](random, case, {name: columns[name] for name in order})
    return case


def _encoded(
    random: Random, case: Case, library: str, name: str, dtype: str, values: Values
) -> Any:
    forms = _FORMS[library][dtype]
    if library == "pandas" and random.random() < 0.35:
        forms = {f"{form} objects": series(object, make) for form, make in _PYTHON[dtype].items()}
    if library == "pandas" and not any(v is not None for v in values) and random.random() < 0.5:
        forms = {"only NaN": series("float64"), "only NaT": series("datetime64[ns]")}
    form = random.choice(list(forms))
    case.about.append(f"{name}: {form}")
    if form.startswith(LOCAL):
        case.options["times"] = BERLIN.key
    return forms[form](values)


def _extra(random: Random, case: Case, library: str, name: str, rows: int) -> Any:
    is_object = library == "pandas" and random.random() < 0.5
    extras = _PYTHON_EXTRAS if is_object else _EXTRAS[library]
    kind = random.choice(list(extras))
    extra = extras[kind]
    values = [None if random.random() < 0.2 else extra.value(row) for row in range(rows)]
    expected = each(extra.returned)(values)
    if kind == "mixed" and (types := {type(value) for value in values} - {type(None)}):
        is_one_type = len(types) == 1 or types == {int, float}
        expected = expected if is_one_type else _as_text(values)
    case.extras[name] = expected
    case.about.append(f"{name!r}: {kind}")
    return series(object)(values) if is_object else extra.encode(values)


def _pandas_frame(random: Random, case: Case, columns: dict[Any, Any]) -> Any:
    frame = pd.DataFrame(dict(enumerate(columns.values())))
    frame.columns = pd.Index(list(columns), dtype=object, tupleize_cols=False)
    count = len(frame)
    # pandas has no index of float16 or sparse values.
    keys = [n for n in columns if str(n) not in case.extras and _fits_index(columns[n])]
    indexes: dict[str, Callable[[], Any]] = {
        "default": lambda: frame,
        "shuffled": lambda: frame.set_axis(random.sample(range(count), count)),
        "sliced": lambda: frame.set_axis(pd.RangeIndex(10, 10 + 2 * count, 2)),
        "duplicate": lambda: frame.set_axis(["x"] * count),
        "named": lambda: frame.rename_axis("number"),
        "times": lambda: frame.set_axis(pd.date_range("2020", periods=count, tz="Asia/Tokyo")),
        "periods": lambda: frame.set_axis(pd.period_range("2020-01", periods=count, freq="M")),
        "levels": lambda: frame.set_axis(pd.MultiIndex.from_arrays([["a"] * count, range(count)])),
    }
    if keys:
        indexes["key"] = lambda: frame.set_index(random.choice(keys))
        indexes["key twice"] = lambda: frame.set_index(random.choice(keys), drop=False)
        indexes["keys"] = lambda: frame.set_index(keys[:2])
    kind = random.choice(list(indexes))
    indexed = indexes[kind]()
    case.about.append(f"index: {kind} {indexed.index.names}")
    if count and not case.flaw and random.random() < 0.03:
        case.flaw = str(indexed.columns[0])
        case.about.append("a column twice")
        return indexed.iloc[:, [0, *range(indexed.shape[1])]]
    return indexed


def _fits_index(values: Any) -> bool:
    is_nested = any(isinstance(value, list) for value in values)
    return not (is_nested or values.dtype == "float16" or isinstance(values.dtype, pd.SparseDtype))


def _polars_frame(random: Random, case: Case, columns: dict[str, Any]) -> Any:
    frame = pl.DataFrame(columns)
    if "" in columns:  # the constructor invents a name
        frame.columns = list(columns)
    kind = random.choice(["eager", "lazy", "sliced"])
    case.about.append(kind)
    if kind == "sliced" and pl.Object not in frame.dtypes:
        return pl.concat([frame, frame], rechunk=True).slice(len(frame))
    return frame.lazy() if kind == "lazy" else frame


def _arrow_table(random: Random, case: Case, columns: dict[str, Any]) -> Any:
    table = pa.table(columns)
    return random.choice([table, table.to_reader()])


def _python_rows(random: Random, case: Case, columns: dict[Any, Values]) -> Any:
    rows = [dict(zip(columns, row, strict=True)) for row in zip(*columns.values(), strict=True)]
    kinds: dict[str, Callable[[], Any]] = {"columns": lambda: columns}
    if rows:
        kinds["dicts"] = lambda: rows
        kinds["generator"] = lambda: (row for row in rows)
        kinds["by label"] = lambda: {name: dict(enumerate(v)) for name, v in columns.items()}
        kinds["series"] = lambda: [pd.Series(row.values(), _labels(row), object) for row in rows]
    if rows and not case.extras:
        kinds["named tuples"] = lambda: [namedtuple("Row", row)(**row) for row in rows]
    if len(rows) == 1 and not case.extras and not case.flaw:
        kinds["one dict"] = lambda: rows[0]
        kinds["one series"] = lambda: pd.Series(rows[0], dtype=object)
    kind = random.choice(list(kinds))
    case.about.append(kind)
    return kinds[kind]()


def _labels(row: Row) -> Any:
    return pd.Index(list(row), dtype=object, tupleize_cols=False)


_CONTAINERS = {
    "pandas": _pandas_frame,
    "polars": _polars_frame,
    "arrow": _arrow_table,
    "python": _python_rows,
}
