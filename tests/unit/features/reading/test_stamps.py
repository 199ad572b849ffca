"""Times written as digits only are not taken for numbers since 1970."""

from __future__ import annotations

import random
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any
from zoneinfo import ZoneInfo

import pyarrow as pa
import pytest

from tondo.features.errors import BadInput
from tondo.features.reading.casts import cast_column
from tondo.features.reading.column import ColumnContext
from tondo.features.reading.format import Format
from tondo.training.drafting.read.stage import read_tables

START = datetime(2023, 1, 1, tzinfo=UTC)


def times(values: list[Any], **options: Any) -> list[Any]:
    """The values as times."""
    column = ColumnContext("a.csv", "at", format=Format(**options))
    return list(cast_column(column, pa.array(values), "time").to_pylist())


def moments(count: int) -> list[datetime]:
    """Random times in whole milliseconds."""
    generator = random.Random(count)
    return [START + timedelta(milliseconds=generator.randrange(10**11)) for _ in range(count)]


@pytest.mark.parametrize("kind", [str, int])
@pytest.mark.parametrize("count", [1, 200])
@pytest.mark.parametrize(
    ("form", "digits", "dates"),
    [
        ("%Y%m%d%H", 10, "year-first"),
        ("%y%m%d%H%M", 10, "year-first"),
        ("%Y%m%d%H%M", 12, None),
        ("%y%m%d%H%M%S", 12, "year-first"),
        ("%y%m%d%H%M%S%f", 15, "year-first"),
        ("%Y%m%d%H%M%S%f", 17, None),
    ],
)
def test_stamps_are_read_as_python_reads_them(
    form: str, digits: int, dates: str | None, count: int, kind: type
) -> None:
    """Without the options that decide, they are refused."""
    texts, zone = [f"{at:{form}}"[:digits] for at in moments(count)], ZoneInfo("Asia/Tokyo")
    values = [None, *map(kind, texts)]
    expected = [datetime.strptime(text, form).replace(tzinfo=zone) for text in texts]
    assert times(values, times=zone.key, dates=dates) == [None, *expected]
    with pytest.raises(BadInput, match="row 2") as error:
        times(values)
    assert "--times UTC" in error.value.hint
    assert ("--dates year-first" in error.value.hint) == bool(dates)


def test_numbers_since_1970_stay_as_they_are() -> None:
    """Even one at a time, and numbers like stamps if their unit is named."""
    for at in moments(300):
        seconds = int(at.timestamp())
        for factor in (1, 10**3, 10**6, 10**9):
            assert times([seconds * factor], times="UTC") == [at.replace(microsecond=0)]
    assert times([2024070809], times="s") == [datetime.fromtimestamp(2024070809, UTC)]


@pytest.mark.parametrize(
    ("values", "why"),
    [
        ([202407080910, 202407090910, 202402300910], "row 3: 202402300910 does not match"),
        ([201107080910], "YYYYMMDDhhmm and YYMMDDhhmmss"),
        ([20240708091011124.0], "stored as a float"),
        ([2024070809.0, None], "may be a Unix timestamp"),
    ],
)
def test_invalid_and_ambiguous_stamps_are_refused(values: list[Any], why: str) -> None:
    """A mistake does not turn the column into milliseconds."""
    with pytest.raises(BadInput, match=why):
        times(values, times="UTC")


def test_init_reads_stamps_or_asks(tmp_path: Path) -> None:
    """The option in the hint decides. An invalid stamp is read as empty."""
    path, expected = tmp_path / "a.csv", [START + timedelta(hours=7 * n) for n in range(200)]
    lines = [f"{at:%Y%m%d%H%M},1\n" for at in expected]
    path.write_text("".join(["sold_at,x\n", *lines, "202302301200,1\n"]))
    assert read_tables([path], Format())[0].columns["sold_at"].values.to_pylist()[:-1] == expected
    path.write_text("".join(["sold_at,x\n", *(f"{at:%Y%m%d%H},1\n" for at in expected)]))
    with pytest.raises(BadInput) as error:
        read_tables([path], Format())
    assert "--dates year-first" in error.value.hint
    (table,) = read_tables([path], Format(dates="year-first"))
    assert table.columns["sold_at"].values.to_pylist() == expected
