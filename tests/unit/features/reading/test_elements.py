"""The elements of lists and maps are converted by the same rules as single values."""

import json

import pyarrow as pa
import pytest

from tondo.features.errors import BadInput
from tondo.features.reading.casts import cast_column
from tondo.features.reading.column import BadColumn, ColumnContext

VALUES = [1, 2.0, 1.5, 1_740_000_000, 2**53 + 1, "7", "abc", "2025-01-01T00:00:00Z", None]


def convert(values, dtype):
    """The converted values, or the index of the row that was refused."""
    try:
        return cast_column(ColumnContext("a.json", "x"), values, dtype).to_pylist()
    except BadColumn as error:
        return error.index


@pytest.mark.parametrize("dtype", ["int", "float", "str", "bool", "time"])
@pytest.mark.parametrize("value", VALUES)
def test_an_element_is_read_like_a_single_value(value, dtype):
    """In JSON, as JSON text in a CSV file, and in Arrow."""
    lists, maps = [None, [None, None, None], [value]], [None, {"a": None}, {"k": value}]
    typed = pa.array([None, None, value])
    for single, nested, kind in (
        ([None, None, value], lists, "list<"),
        ([None, None, value], pa.array(map(json.dumps, lists)), "list<"),
        ([None, None, value], maps, "map<str,"),
        (typed, pa.array([[], *lists])[1:], "list<"),
        (typed, pa.array([{"z": None}, *maps], pa.map_(pa.string(), typed.type))[1:], "map<str,"),
    ):
        expected, actual = convert(single, dtype), convert(nested, f"{kind}{dtype}>")
        if isinstance(expected, list):
            assert actual[0] is None
            assert actual[2] == [expected[2] if kind == "list<" else ("k", expected[2])]
        else:
            assert actual == expected


def test_a_text_is_not_a_list_of_its_letters():
    """Arrow would split it."""
    assert convert([["a"], "abc"], "list<str>") == 1


def test_large_numbers_in_float32_are_errors():
    """Neighbouring ids become one, and times move by up to a minute."""
    column, numbers = ColumnContext("a.parquet", "x"), pa.array([1_740_000_001.0], pa.float32())
    with pytest.raises(BadInput, match="too large to be an exact integer in a 32-bit float"):
        cast_column(column, numbers, "int")
    cast_column(column, numbers, "time")
    (finding,) = column.remarks.messages()
    assert (finding.severity, "float32, which rounds" in str(finding)) == ("error", True)
