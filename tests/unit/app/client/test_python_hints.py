"""Hints about reading options work as printed, and ranges can be given as days."""

from __future__ import annotations

import ast
import re
import shlex
from datetime import UTC, date, datetime
from pathlib import Path

import pytest

from tondo.app.client.arguments import TimeRangeLike, format_range_arg
from tondo.app.client.python_wording import rewrite_errors_for_python
from tondo.app.errors import TondoError
from tondo.app.times import parse_time_range
from tondo.features.errors import BadInput
from tondo.features.reading.files import data_file
from tondo.features.reading.format import Format
from tondo.features.reading.table import TypedRows


@pytest.mark.parametrize(
    ("value", "dtype", "choices"),
    [
        (b"1.280", "float", 2),
        (b"1,280", "float", 2),
        (b"2025-03-01 12:00", "time", 2),
        (b"01/02/2025 12:00Z", "time", 2),
        (b"01/02/03 12:00Z", "time", 3),
        (b"45000", "time", 5),
        (b"2025030112", "time", 3),
        (b"K\xf6ln", "str", 1),
    ],
)
def test_suggested_options_are_valid_in_a_shell_and_in_python(
    tmp_path: Path, value: bytes, dtype: str, choices: int
) -> None:
    """Every choice becomes a keyword argument, and none is lost on the way."""
    path = tmp_path / "rows.csv"
    path.write_bytes(b"key;value\na;" + value + b"\n")
    with pytest.raises(BadInput) as caught:
        [*TypedRows.from_file(data_file(path), {"key": "str", "value": dtype}, Format()).tables()]
    printed = caught.value.hint
    with pytest.raises(BadInput), rewrite_errors_for_python(is_in_memory=False):
        raise caught.value
    arguments = re.findall(r'(\w+)=("[^"]*")', caught.value.hint)
    assert len(arguments) == choices
    assert "--" not in caught.value.hint
    for name, text in arguments:
        assert Format(**{name: ast.literal_eval(text)}).given()
        assert f"--{name} " in printed
        assert shlex.split(text)[0] in printed


def test_a_sheet_is_suggested_as_an_argument() -> None:
    """Its name keeps its quotes."""
    with pytest.raises(BadInput) as caught, rewrite_errors_for_python(is_in_memory=False):
        raise BadInput("two sheets", "Name one with --sheet 'Q1, Q2'.")
    assert caught.value.hint == "Name one with sheet='Q1, Q2'."


@pytest.mark.parametrize(
    "span",
    [
        date(2025, 3, 1),
        "2025-03-01/2025-03-02",
        "2025-03-01/2025-03-02T01:00:00+01:00",
        (date(2025, 3, 1), datetime(2025, 3, 2, tzinfo=UTC)),
    ],
)
def test_days_in_a_range_are_utc(span: TimeRangeLike) -> None:
    """The end is excluded."""
    assert parse_time_range(str(format_range_arg(span))) == parse_time_range(
        "2025-03-01T00:00Z/2025-03-02T00:00Z"
    )


@pytest.mark.parametrize("span", [datetime(2025, 3, 1, tzinfo=UTC), "2025-03-01T10:00/2025-03-02"])
def test_a_time_is_not_taken_for_a_day(span: TimeRangeLike) -> None:
    """A single time is no range, and a time of day needs a zone."""
    with pytest.raises(TondoError):
        parse_time_range(str(format_range_arg(span)))
