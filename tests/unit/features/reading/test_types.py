"""Conversions of column types, which are the same for all formats."""

from __future__ import annotations

import uuid
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from typing import Any

import pyarrow as pa
import pytest

from tondo.features.errors import BadInput
from tondo.features.reading.casts import cast_column
from tondo.features.reading.column import ColumnContext, ConversionWarnings
from tondo.features.reading.format import Format
from tondo.features.values.dtypes import to_arrow

EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
NEW_YEAR = datetime(2025, 1, 1, tzinfo=UTC)
SECONDS = 1_735_689_600


def read(values: Any, dtype: str, decimal: str | None = None, **written: str) -> list[Any]:
    """The values in a type, from a column of a file."""
    column = ColumnContext("a.csv", "x", 1, Format(**written), decimal)
    found = cast_column(column, values, dtype)
    assert found.type == to_arrow(dtype)
    return list(found.to_pylist())


@pytest.mark.parametrize(
    ("values", "dtype", "expected"),
    [
        (pa.array([Decimal("19.99"), None]), "float", [19.99, None]),
        (pa.array([Decimal("0.1")], pa.decimal256(40, 20)), "float", [0.1]),
        (pa.array([Decimal(7)], pa.decimal128(38, 0)), "int", [7]),
        (pa.array([1.0, None, float("nan")]), "int", [1, None, None]),
        (pa.array([0, 1, None]), "bool", [False, True, None]),
        (pa.array([7, None], pa.uint8()), "float", [7.0, None]),
        (pa.array([uuid.UUID(int=7).bytes, None], pa.uuid()), "str", [str(uuid.UUID(int=7)), None]),
        (pa.array([b"caf\xc3\xa9"]), "str", ["café"]),
        (pa.array(["a", None]).dictionary_encode(), "str", ["a", None]),
        (pa.array(["a"], pa.large_string()), "str", ["a"]),
        (pa.array(["7", " 8 ", "NA"]), "int", [7, 8, None]),
        (pa.array([[1.5], None, []], pa.list_(pa.float32())), "list<float>", [[1.5], None, []]),
        (pa.array([[1, 2], None], pa.list_(pa.int8(), 2)), "list<float>", [[1.0, 2.0], None]),
        (pa.array(["[1, 2.5]", None]), "list<float>", [[1.0, 2.5], None]),
        (pa.nulls(2), "list<float>", [None, None]),
        (pa.array([SECONDS]), "time", [NEW_YEAR]),
        (pa.array([SECONDS * 1_000, None]), "time", [NEW_YEAR, None]),
        (pa.array([SECONDS * 10**6]), "time", [NEW_YEAR]),
        (pa.array([SECONDS * 10**9 + 999]), "time", [NEW_YEAR]),
        (pa.array([-1], pa.timestamp("ns", tz="UTC")), "time", [EPOCH - timedelta(microseconds=1)]),
        (pa.array([SECONDS + 0.5]), "time", [NEW_YEAR.replace(microsecond=500_000)]),
        (["7", 7, None], "int", [7, 7, None]),
        (["2025-01-01T00:00Z", SECONDS], "time", [NEW_YEAR, NEW_YEAR]),
        (["true", True], "bool", [True, True]),
        ([[1, 2], None], "list<float>", [[1.0, 2.0], None]),
    ],
)
def test_a_value_with_one_meaning_is_converted(values: Any, dtype: str, expected: Any) -> None:
    """Libraries store the same values in different types."""
    assert read(values, dtype) == expected


@pytest.mark.parametrize(
    ("values", "dtype", "told"),
    [
        (pa.array([7]), "str", "'x' has type int64, but the source declares str"),
        (pa.array([1.5]), "int", "row 1: 1.5 is not int"),
        (pa.array([1e17]), "int", "too large to be an exact integer"),
        (pa.array([Decimal("19.5")]), "int", "'19.5' is not int"),
        (pa.array([2**53 + 1]), "float", "9007199254740993 is too large for a float"),
        (pa.array([0, 2]), "bool", "2 is not bool"),
        (pa.array([b"\xff"]), "str", "contains invalid UTF-8"),
        (pa.array([date(2025, 1, 1)]), "time", "dates without a time zone"),
        (pa.array([datetime(2025, 1, 1)]), "time", "times without a time zone"),  # noqa: DTZ001
        (pa.array([7]), "time", "row 1: 7 is not a valid timestamp, or its unit is ambiguous"),
        (pa.array(["9" * 25]), "time", "is not a valid timestamp"),
        (pa.array([2**60], pa.timestamp("us", "UTC")), "time", "row 1: timestamp out of range"),
        (pa.array(["1", "4758E59000"]), "float", "row 2: '4758E59000' is too large for a float"),
        (pa.array([SECONDS, SECONDS * 1_000]), "time", "row 2: 1735689600000"),
        (pa.array(["[1, 2"]), "list<float>", "'[1, 2' is not a list"),
        ([True], "int", "row 1: True is not int"),
        ([None, 7], "str", "row 2: 7 is not str"),
        ([2**63], "int", "'x'"),
    ],
)
def test_a_value_with_another_meaning_is_refused(values: Any, dtype: str, told: str) -> None:
    """The error names the column, the row and the value."""
    with pytest.raises(BadInput) as error:
        read(values, dtype)
    assert told in error.value.what
    assert error.value.what.startswith("a.csv, column 'x'")
    assert error.value.hint or dtype == "int"


@pytest.mark.parametrize(
    ("text", "written", "expected"),
    [
        ("2025-01-01 00:00:00 UTC", {}, NEW_YEAR),
        ("2025-01-01T01:00:00 +0100", {}, NEW_YEAR),
        ("2025-01-01T00:00:00.1234567Z", {}, NEW_YEAR.replace(microsecond=123_456)),
        ("2025/1/1 05:30+05:30", {}, NEW_YEAR),
        ("2025-01-01", {"times": "UTC"}, NEW_YEAR),
        ("2025-01-01 01:00", {"times": "Europe/Berlin"}, NEW_YEAR),
        ("2025-01-01 00:00:00Z", {"times": "Europe/Berlin"}, NEW_YEAR),
        ("01.01.2025 01:00", {"times": "Europe/Berlin", "dates": "day-first"}, NEW_YEAR),
        ("12/31/2024 7:00:00 PM", {"times": "America/New_York", "dates": "month-first"}, NEW_YEAR),
        ("1/1/2025 12:00 am", {"times": "UTC", "dates": "month-first"}, NEW_YEAR),
        (str(SECONDS), {}, NEW_YEAR),
        ("20250101", {"times": "UTC"}, NEW_YEAR),
        ("20250101010000", {"times": "Europe/Berlin"}, NEW_YEAR),
        ("20250101T000000Z", {}, NEW_YEAR),
        ("0001-01-01", {"times": "Europe/Berlin"}, datetime(1, 1, 1, tzinfo=UTC)),
        ("9999-12-31T23:59:59-05:00", {}, datetime.max.replace(tzinfo=UTC)),
        ("5000", {"times": "ms"}, datetime(1970, 1, 1, 0, 0, 5, tzinfo=UTC)),
        ("", {}, None),
        ("2088-07-01 12:00", {"times": "Europe/Berlin"}, datetime(2088, 7, 1, 10, tzinfo=UTC)),
        ("2088-01-01 12:00", {"times": "Europe/Berlin"}, datetime(2088, 1, 1, 11, tzinfo=UTC)),
    ],
)
def test_times_in_text(text: str, written: dict[str, str], expected: datetime | None) -> None:
    """Databases and spreadsheets write times in different ways."""
    assert read(pa.array([text, None]), "time", **written) == [expected, None]


@pytest.mark.parametrize(
    ("text", "written", "option"),
    [
        ("2025-01-01 10:00", {}, "--times UTC"),
        ("01/02/2025", {"times": "UTC"}, "--dates day-first"),
        ("13/02/2025", {"times": "UTC"}, "--dates day-first"),
        ("20250101", {}, "--times UTC"),
        ("20250132", {"times": "UTC"}, "--times s, ms"),
        ("13/13/2025", {"times": "UTC", "dates": "day-first"}, "ISO 8601"),
        ("2025-02-30T00:00Z", {}, "ISO 8601"),
        ("yesterday", {}, "ISO 8601"),
    ],
)
def test_a_time_is_never_guessed(text: str, written: dict[str, str], option: str) -> None:
    """The message names the option that says what is meant."""
    with pytest.raises(BadInput, match="row 1") as error:
        read(pa.array([text]), "time", **written)
    assert option in error.value.hint


@pytest.mark.parametrize("number", [2**60, -(2**60), float("inf")])
def test_a_number_beyond_all_times_is_refused(number: float) -> None:
    """A unit that is set is used, unless the result would not be a time."""
    with pytest.raises(BadInput, match="is not a valid timestamp in unit s"):
        read(pa.array([number]), "time", times="s")


def test_clocks_that_change_are_told() -> None:
    """Ambiguous and nonexistent local times are reported, with the number of rows."""
    remarks = ConversionWarnings()
    column = ColumnContext("a.csv", "at", 1, Format(times="Europe/Berlin"), remarks=remarks)
    texts = ["2025-10-26 02:30", "2025-03-30 02:30", "2025-10-26 02:45", "2025-10-26 03:00"]
    found = cast_column(column, pa.array(texts), "time").to_pylist()
    assert [time.strftime("%d %H:%M") for time in found] == [
        "26 00:30", "30 01:00", "26 00:45", "26 02:00",
    ]  # fmt: skip
    twice, never = (remarks + ConversionWarnings()).messages()
    assert "occurred twice" in str(twice)
    assert str(twice).endswith("the earlier time was used in 2 of the rows")
    assert str(never).endswith("the next time was used in 1 of the rows")


@pytest.mark.parametrize(
    ("text", "decimal", "expected"),
    [
        ("1,280.25", None, 1280.25),
        ("1'280.5", None, 1280.5),
        ("1 280.5", ".", 1280.5),
        ("1,280", ".", 1280.0),
        ("1.280", None, 1.28),
        ("1.280", ",", 1280.0),
        ("1.280,25", ",", 1280.25),
        ("-20,5", ",", -20.5),
        ("1e5", ",", 1e5),
        ("NaN", ",", None),
        ("-inf", ",", float("-inf")),
        ("#N/A", ".", None),
    ],
)
def test_numbers_in_text(text: str, decimal: str | None, expected: float | None) -> None:
    """Thousands separators and both decimal signs are supported."""
    (found,) = read(pa.array([text]), "float", decimal)
    assert found == expected or (text == "NaN" and found != found)


@pytest.mark.parametrize(
    ("text", "dtype", "decimal", "hint"),
    [
        ("1,280", "float", None, "--decimal , or --decimal ."),
        ("1.280", "float", "?", "--decimal , or --decimal ."),
        ("2.000", "int", None, "--decimal , or --decimal ."),
        ("20,5", "float", None, "--decimal ,"),
        ("20,5", "float", ".", "--decimal ,"),
        ("20.5", "float", ",", "--decimal ."),
        ("$5", "float", ".", "units="),
        ("12,34,567", "float", ".", "such as 1.5"),
        ("5.5", "int", ".", "whole number"),
        ("perhaps", "bool", None, "true or false"),
    ],
)
def test_a_number_is_never_guessed(text: str, dtype: str, decimal: str | None, hint: str) -> None:
    """The two readings differ by a factor of a thousand."""
    with pytest.raises(BadInput, match="row 1") as error:
        read(pa.array([text]), dtype, decimal)
    assert hint in error.value.hint


@pytest.mark.parametrize(
    ("written", "hint"),
    [
        ({"times": "Europe/Berln"}, "Europe/Berlin"),
        ({"times": "summer"}, "UTC or Europe/Berlin"),
        ({"dates": "dmy"}, "day-first"),
        ({"decimal": ";"}, "'.' or ','"),
        ({"encoding": "latin-99"}, "cp1252"),
    ],
)
def test_a_format_that_does_not_exist_is_refused(written: dict[str, str], hint: str) -> None:
    """The hint suggests a valid value."""
    with pytest.raises(BadInput) as error:
        Format(**written)
    assert hint in error.value.hint
