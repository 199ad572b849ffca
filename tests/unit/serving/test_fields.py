"""Values that come with a request are checked exactly, and refused with a reason that helps."""

import pytest

from tondo.features.errors import BadInput
from tondo.serving.inputs.fields import compile_field, parse_time, suggest_names
from tondo.serving.inputs.rows import FieldReader

NAN = float("nan")


def read_fields(fields, row, label):
    return FieldReader(fields, label).read(row)


def read(dtype: str, value: object) -> object:
    """Reads one field ``x`` of a type."""
    return read_fields([compile_field("x", dtype)], {"x": value}, "request field")["x"]


@pytest.mark.parametrize(
    ("dtype", "value", "expected"),
    [
        ("int", 3, 3),
        ("float", 3, 3.0),
        ("float", 3.5, 3.5),
        ("str", "a", "a"),
        ("bool", True, True),
        ("bool", 0, False),
        ("int", 3.0, 3),
        ("list<int>", [3.0], [3]),
        ("int", None, None),
        ("str", None, None),
        ("str", NAN, None),
        ("time", NAN, None),
        ("time", "2013-11-02T17:05:00Z", 1_383_411_900_000_000),
        ("list<int>", [1, None], [1, None]),
        ("map<str,float>", {"a": 1}, {"a": 1.0}),
    ],
)
def test_a_value_of_the_declared_type_is_taken(dtype: str, value: object, expected: object) -> None:
    """An integer is also a float, and NaN, which pandas has for no value, is null elsewhere."""
    result = read(dtype, value)
    assert result == expected
    assert type(result) is type(expected)


@pytest.mark.parametrize(
    ("dtype", "value", "says"),
    [
        ("int", "3", "of type int"),
        ("int", 3.5, "of type int"),
        ("int", 2.0**53, "of type int"),
        ("int", True, "of type int"),
        ("float", True, "of type float"),
        ("str", 3, "of type str"),
        ("bool", 2, "of type bool"),
        ("time", 17, "offset"),
        ("list<int>", ["a"], "list<int>"),
        ("int", 1 << 63, "int"),
    ],
)
def test_a_value_of_another_type_is_refused_never_cast(
    dtype: str, value: object, says: str
) -> None:
    """A wrong type is refused, and the hint names the type that is expected."""
    with pytest.raises(BadInput) as refused:
        read(dtype, value)
    assert says in refused.value.hint
    assert "x" in refused.value.what


def test_a_naive_time_is_refused() -> None:
    """A time without offset names no point in time, and the error says so."""
    with pytest.raises(BadInput, match="no UTC offset"):
        parse_time("2013-11-02T17:05:00")


@pytest.mark.parametrize("time", ["9999-12-31T23:59:59-12:00", "0001-01-01T00:00:00+14:00"])
def test_a_time_that_has_no_year_in_utc_is_refused(time: str) -> None:
    """Python could read it, and not write it again."""
    with pytest.raises(BadInput, match="within the years"):
        parse_time(time)


def test_an_offset_is_honoured_to_the_microsecond() -> None:
    """The same moment in two offsets is the same number."""
    assert parse_time("2013-11-02T12:05:00.000001-05:00") == parse_time(
        "2013-11-02T17:05:00.000001Z"
    )


def test_a_missing_key_is_named_with_the_near_miss() -> None:
    """A misspelt key is named together with what was probably meant."""
    with pytest.raises(BadInput) as refused:
        read_fields([compile_field("carrier", "str")], {"carier": "AA"}, "entity key")
    assert "'carrier' is missing" in refused.value.what
    assert "'carier'" in refused.value.hint


def test_an_unknown_field_is_refused() -> None:
    """A field that the service does not know is refused, not ignored."""
    with pytest.raises(BadInput, match=r"unknown .+ 'color'"):
        read_fields([compile_field("carrier", "str")], {"carrier": "AA", "color": 1}, "entity key")


def test_among_very_many_names_nobody_looks_for_a_near_miss() -> None:
    """It would take seconds."""
    with pytest.raises(BadInput) as refused:
        read_fields(
            [compile_field("hour", "int")], {f"hours{n}": 1 for n in range(201)}, "request field"
        )
    assert "hours" not in refused.value.hint


def test_near_names_come_first() -> None:
    """The hint names the nearest; without a near one it lists what there is."""
    assert "flights.arrival_delay" in suggest_names(
        "flights.arrival_dely", ["flights.arrival_delay"]
    )
    assert suggest_names("x", ["abc", "def"]) == "Known names: abc, def."
