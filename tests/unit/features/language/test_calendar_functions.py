"""Calendar functions agree with Polars, ``datetime`` and ``zoneinfo``."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo

import polars as pl
import pytest

import tondo.features as f
from tests.support.features.functions import ERROR, evaluate
from tondo.features.definitions.serial import to_data, uses_zones
from tondo.features.values.timestamps import to_epoch_micros

T, S = f.col("t"), f.col("s")
ZONE = "America/New_York"
TIMES = [
    datetime(1969, 2, 1, tzinfo=UTC) + timedelta(seconds=4_000_003.123457) * n for n in range(500)
]
COLUMN = ("time", [*map(to_epoch_micros, TIMES)])


def test_parts_and_periods_agree_with_polars() -> None:
    local, reference = T.in_zone(ZONE), pl.Series(TIMES).dt.convert_time_zone(ZONE).dt
    for name in ("week", "iso_year", "quarter"):
        assert evaluate(getattr(local, name)(), t=COLUMN) == getattr(reference, name)().to_list()
    assert evaluate(local.day_of_year(), t=COLUMN) == reference.ordinal_day().to_list()
    assert (
        evaluate(T.days_in_month(), t=COLUMN) == pl.Series(TIMES).dt.month_end().dt.day().to_list()
    )
    for every in ("15m", "1h", "1d", "1w", "1mo", "1q", "1y"):
        assert (
            evaluate(local.truncate(every), t=COLUMN)
            == reference.truncate(every).dt.epoch().to_list()
        )
        assert (
            evaluate(T.truncate(every), t=COLUMN)
            == pl.Series(TIMES).dt.truncate(every).dt.epoch().to_list()
        )


@pytest.mark.parametrize(
    ("zone", "date"),
    [
        (ZONE, "2024-03-10"),
        (ZONE, "2024-11-03"),
        ("America/Sao_Paulo", "2018-11-04"),  # no midnight
        ("America/Sao_Paulo", "2018-02-18"),
        ("America/Havana", "2023-11-05"),  # two midnights
        ("Australia/Lord_Howe", "2023-10-01"),  # half an hour is skipped
        ("Pacific/Apia", "2011-12-30"),  # a day is skipped
        ("Asia/Kathmandu", "2024-01-01"),
    ],
)
@pytest.mark.parametrize(("every", "format"), [("day", "%F"), ("hour", "%F %H %z")])
def test_a_period_starts_when_clocks_first_show_it(
    zone: str, date: str, every: str, format: str
) -> None:
    times = [
        datetime.fromisoformat(f"{date}T00:00Z") + timedelta(minutes=15 * n)
        for n in range(-250, 200)
    ]
    labels = [time.astimezone(ZoneInfo(zone)).strftime(format) for time in times]
    micros = [*map(to_epoch_micros, times)]
    starts = [micros[labels.index(label)] for label in labels]
    assert evaluate(T.in_zone(zone).truncate(every), t=("time", micros))[100:] == starts[100:]
    assert evaluate(T.in_zone(zone).strftime(format), t=("time", micros)) == labels


@pytest.mark.parametrize(
    "format",
    [
        "%m/%y",
        "%Y%m%d",
        "%Y-%m-%dT%H:%M:%S.%f%z",
        "%a, %d %b %Y %I:%M %p",
        "%A %B %d %Y",
        "%Y %j%%",
        "%H:%M",
    ],
)
def test_formats_agree_with_datetime(format: str) -> None:
    texts = [time.astimezone(ZoneInfo(ZONE)).strftime(format) for time in TIMES]
    assert evaluate(T.in_zone(ZONE).strftime(format), t=COLUMN) == texts
    parsed = [datetime.strptime(text, format) for text in texts]  # noqa: DTZ007
    for zone in (None, ZoneInfo(ZONE)):
        expected = [
            to_epoch_micros(time.replace(tzinfo=time.tzinfo or zone or UTC)) for time in parsed
        ]
        assert evaluate(S.parse_time(format, zone), s=("str", texts)) == expected


def test_week_codes_agree_with_datetime() -> None:
    assert evaluate(T.strftime("%G-W%V-%u %w"), t=COLUMN) == [
        f"{time:%G-W%V-%u %w}" for time in TIMES
    ]


def test_skipped_repeated_and_invalid_times() -> None:
    texts = ["2024-03-10 02:30", "2024-11-03 01:30", "2023-02-29 00:00", "2024-01-01 24:00", ""]
    expected = ["2024-03-10T07:00:00Z", "2024-11-03T05:30:00Z", ERROR, ERROR, ERROR]
    assert evaluate(S.parse_time("%F %R", ZONE).cast(str), s=("str", texts)) == expected


def test_every_use_of_a_zone_records_the_database() -> None:
    local = T.in_zone(ZONE)
    assert all(
        uses_zones(to_data(each))
        for each in (
            local.week(),
            local.truncate("day"),
            local.strftime("%F"),
            S.parse_time("%F", ZONE),
        )
    )
    assert not uses_zones(to_data(S.parse_time("%F").truncate("day").strftime("%F")))
