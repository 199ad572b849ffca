"""Single rows and batches give a function the same arguments, and return the same results."""

from __future__ import annotations

import math
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pyarrow as pa
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.support.features.function_sources import spec_from_source, temporary_functions
from tondo.features.user_code.calls import (
    call_columns,
    call_row,
    call_rows,
    compute_columns,
    shared_calls,
)
from tondo.features.user_code.failures import (
    RowFailure,
)
from tondo.features.user_code.messages import to_rows, wire_type

pytestmark = pytest.mark.thorough


@pytest.fixture(autouse=True)
def _functions(tmp_path: Path) -> Iterator[None]:
    with temporary_functions(tmp_path):
        yield


SCALARS = {
    "bool": st.booleans(),
    "int": st.integers(-(2**63), 2**63 - 1),
    "float": st.floats() | st.sampled_from([0.0, -0.0, math.nan, -math.nan]),
    "str": st.text(max_size=4) | st.sampled_from(["", "\0", "nan"]),
    "time": st.integers(-62_135_596_800 * 10**6, 253_402_300_799 * 10**6),
}
VALUES = {
    **SCALARS,
    **{f"list<{name}>": st.lists(st.none() | each, max_size=3) for name, each in SCALARS.items()},
    **{
        f"map<str,{name}>": st.dictionaries(SCALARS["str"], st.none() | SCALARS[name], max_size=3)
        for name in ("float", "str", "time")
    },
}
ERROR = "error"


def after_round_trip(value: Any, dtype: str, container: str) -> Any:
    if dtype == "float" and (value is None or math.isnan(value)):
        return {"numpy": math.nan, "pandas": None}.get(container, value)
    return dict(sorted(value.items())) if isinstance(value, dict) else value


@pytest.mark.hypothesis
@pytest.mark.parametrize("is_nullable", [False, True])
@pytest.mark.parametrize("container", ["value", "list", "numpy", "pandas", "arrow"])
def test_values_survive_both_paths(container: str, is_nullable: bool) -> None:
    dtypes, names = tuple(VALUES), [f"x{index}" for index in range(len(VALUES))]
    fields = dict(zip(names, dtypes, strict=True))
    specs = [
        spec_from_source("locals()", fields, container, parameters=names, is_nullable=is_nullable)
    ]
    row = st.tuples(*(st.none() | each if is_nullable else each for each in VALUES.values()))
    # Results that are all scalars take a faster path.
    specs.append(replace(specs[0], results=specs[0].results[:4]))

    @settings(max_examples=30, deadline=None)
    @given(st.lists(row, min_size=1, max_size=5))
    def check(rows: list[Any]) -> None:
        rows = [*rows, rows[0]]
        columns = zip(rows[-2], *rows, strict=True)
        arrays = [array[1:] for array in map(pa.array, columns, map(wire_type, dtypes))]
        for spec in specs:
            containers = [container] * len(spec.results)
            expected = repr([tuple(map(after_round_trip, row, dtypes, containers)) for row in rows])
            assert repr([call_row(spec, dtypes, row) for row in rows]) == expected
            assert repr(compute_columns(spec, dtypes, arrays).rows()) == expected
            assert repr(to_rows(call_columns(spec, dtypes, arrays)[0])) == expected

    check()


def on_both_paths(spec: Any, dtype: str, values: list[Any]) -> list[Any]:
    alone = [call_rows(spec, [dtype], [[value]])[0] for value in values]
    together = compute_columns(spec, [dtype], [pa.array(values, wire_type(dtype))]).rows()
    first, second = (
        [ERROR if isinstance(result, RowFailure) else result[0] for result in results]
        for results in (alone, together)
    )
    assert repr(first) == repr(second)
    return first


@pytest.mark.parametrize("container", ["value", "list"])
@pytest.mark.parametrize(
    ("dtype", "valid", "invalid"),
    [
        ("int", {"np.uint8(3)": 3}, ["True", "1.0", "'1'", "2**63", "np.timedelta64(1, 'ns')"]),
        ("float", {"np.float32(0.1)": 0.10000000149011612, "2": 2.0}, ["2**53 + 1", "True"]),
        ("bool", {"np.True_": True}, ["1", "np.array([True])"]),
        ("str", {"np.str_('a')": "a"}, ["chr(0xD800)", "b'a'", "1"]),
        ("time", {"np.datetime64(-1, 'ns')": -1}, ["dt.datetime.min", "dt.date.min", "5"]),
        ("list<float>", {"np.ones(1, 'f')": [1.0], "(1, None)": [1.0, None]}, ["{1.0}", "''"]),
        ("map<str,int>", {"{}": {}}, ["{1: 1}", "{'a': 0.5}", "[]"]),
    ],
)
def test_results_are_never_coerced(
    container: str, dtype: str, valid: dict[str, Any], invalid: list[str]
) -> None:
    choices = f"[{', '.join([*valid, *invalid])}]"
    source = f"{choices}[x]" if container == "value" else f"[{choices}[i] for i in x]"
    expected = [*valid.values(), *[ERROR] * len(invalid)]
    spec = spec_from_source(source, dtype, container)
    assert repr(on_both_paths(spec, "int", [*range(len(expected))])) == repr(expected)


@pytest.mark.parametrize(
    ("source", "container", "dtype", "expected"),
    [
        ("x.sort_values()", "pandas", "int", [2, 0, 1]),
        ("x[x > 0]", "numpy", "int", [2, ERROR, 1]),
        ("x.map({2: 2**53 + 1, 1: 5})", "pandas", "int", [2**53 + 1, None, 5]),
        ("x.map({2: True, 1: False})", "pandas", "bool", [True, None, False]),
        ("np.ma.masked_equal(x, 0)", "numpy", "int", [2, None, 1]),
        ("np.array([x, x], 'f').T", "numpy", "list<float>", [[2, 2], [0, 0], [1, 1]]),
        ("x.astype('u8') - 1", "numpy", "int", [1, ERROR, 0]),
        ("[2 // x.pop(0) for _ in x[:]]", "list", "int", [1, ERROR, 2]),
        ("[2 // int(v) for v in np.negative(x, out=x)]", "numpy", "int", [-1, ERROR, -2]),
        ("state.clear() or state.append(x) or state", "value", "list<int>", [[2], [0], [1]]),
        ("'a' * len(x)", "list", "str", [ERROR] * 3),
    ],
)
def test_awkward_results_stay_with_their_rows(
    source: str, container: str, dtype: str, expected: list[Any]
) -> None:
    assert on_both_paths(spec_from_source(source, dtype, container), "int", [2, 0, 1]) == expected


@pytest.mark.parametrize(("container", "expected"), [("numpy", "object"), ("pandas", "Int64")])
def test_dtype_does_not_depend_on_nulls_in_the_batch(container: str, expected: str) -> None:
    spec = spec_from_source("[str(x.dtype)] * len(x)", "str", container, is_nullable=True)
    assert on_both_paths(spec, "int", [1, None]) == [expected] * 2


def test_time_beyond_datetime_fails_only_its_row() -> None:
    assert on_both_paths(spec_from_source("x.year"), "time", [2**62, 0]) == [ERROR, 1970]


@pytest.mark.hypothesis
@pytest.mark.parametrize("dtype", ["float", "list<float>", "map<str,float>"])
def test_shared_calls_compute_each_distinct_argument_once(dtype: str) -> None:
    source = "state.append(1) or (repr(x), len(state))"
    spec = spec_from_source(source, {"text": "str", "call": "int"}, is_nullable=True)
    scalars = [0.0, -0.0, math.nan, 1.0, None]
    choices = {
        "float": scalars,
        "list<float>": [None, [], *([value] for value in scalars)],
        "map<str,float>": [None, {}, *({"a": value} for value in scalars)],
    }[dtype]

    @settings(max_examples=50, deadline=None)
    @given(st.lists(st.lists(st.sampled_from(choices)), max_size=4))
    def check(columns: list[list[Any]]) -> None:
        call_by_text: dict[str, int] = {}
        with shared_calls():
            for values in columns:
                arrays, _ = call_columns(spec, (dtype,), [pa.array(values, wire_type(dtype))])
                assert arrays[0].to_pylist() == list(map(repr, values))
                assert all(call_by_text.setdefault(text, n) == n for text, n in to_rows(arrays))

    check()
