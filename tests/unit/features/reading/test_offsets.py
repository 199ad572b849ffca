"""A range of hours is never taken for a time with a UTC offset."""

from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo, available_timezones

import pyarrow as pa
import pytest

from tondo.features.errors import BadInput
from tondo.features.reading.casts import cast_column
from tondo.features.reading.column import ColumnContext
from tondo.features.reading.format import Format


def read(texts, zone=None):
    """The times, and the remarks on them."""
    column = ColumnContext("a.csv", "at", format=Format(times=zone))
    return cast_column(column, pa.array(texts), "time").to_pylist(), column.remarks.messages()


@pytest.mark.parametrize("day", ["2025-07-01", "2025/7/1", "1 Jul 2025"])
@pytest.mark.parametrize("zone", [None, "UTC", "Europe/Berlin"])
def test_every_range_is_refused(day, zone):
    """Only an end up to 12:00 is also the offset of a time zone."""
    for hour in range(23):
        with pytest.raises(BadInput, match="is ambiguous" if hour < 12 else "invalid UTC offset"):
            read([None, f"{day} {hour:02}:00-{hour + 1:02}:00"], zone)


def test_an_hour_after_a_date_is_refused():
    """Hourly partitions are often named like this."""
    with pytest.raises(BadInput, match="is ambiguous"):
        read(["2025-07-01-05"])
    with pytest.raises(BadInput, match="has an invalid UTC offset"):
        read(["2025-07-01-17"])


def test_the_zone_confirms_offsets_that_look_like_ranges():
    """The hint says so. Mornings in New York have an ambiguous form, and so have XML's dates."""
    zone = ZoneInfo("America/New_York")
    times = [datetime(2025, month, 1, 2, tzinfo=zone) for month in (1, 7)]
    texts = [time.isoformat(" ", "minutes") for time in times]
    assert read([*texts, None], zone.key) == ([*times, None], ())
    assert read(["2025-07-01-04:00"], zone.key)[0] == [datetime(2025, 7, 1, tzinfo=zone)]
    with pytest.raises(BadInput, match="row 2"):
        read(["2025-07-01 03:00-04:00", "2025-07-01 04:00-05:00"], zone.key)


@pytest.mark.parametrize("separator", " T")
@pytest.mark.parametrize("precision", ["minutes", "seconds"])
def test_the_offsets_of_all_zones_are_read_without_remarks(separator, precision):
    """The reference is Python's zoneinfo."""
    times = [datetime(2025, 7, 1, tzinfo=UTC) + timedelta(hours=n) for n in range(24)]
    zones = {times[0].astimezone(z).utcoffset(): z for z in map(ZoneInfo, available_timezones())}
    for zone in zones.values():
        texts = [time.astimezone(zone).isoformat(separator, precision) for time in times]
        assert read(texts) == (times, ())
