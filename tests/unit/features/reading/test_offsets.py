"""A range of hours is never taken for a time with a UTC offset without a word."""

from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo, available_timezones

import pyarrow as pa
import pytest

from tondo.features.errors import BadInput
from tondo.features.reading.casts import cast_column
from tondo.features.reading.column import ColumnContext


def read(texts):
    """The times, and the remarks on them."""
    column = ColumnContext("a.csv", "at")
    return cast_column(column, pa.array(texts), "time").to_pylist(), column.remarks.messages()


@pytest.mark.parametrize("day", ["2025-07-01", "2025/7/1", "1 Jul 2025"])
def test_every_range_is_refused_or_reported(day):
    """Only an end up to 12:00 is also the offset of a time zone."""
    for hour in range(23):
        text = f"{day} {hour:02}:00-{hour + 1:02}:00"
        if hour < 12:
            assert "look like ranges" in read([text])[1][0]
        else:
            with pytest.raises(BadInput, match="has an invalid UTC offset"):
                read([text])


def test_an_hour_after_a_date_is_refused_or_reported():
    """Hourly partitions are often named like this."""
    assert "not as a time of day" in read(["2025-07-01-05"])[1][0]
    with pytest.raises(BadInput, match="has an invalid UTC offset"):
        read(["2025-07-01-17"])


@pytest.mark.parametrize("separator", " T")
@pytest.mark.parametrize("precision", ["minutes", "seconds"])
def test_the_offsets_of_all_zones_are_read_without_remarks(separator, precision):
    """The reference is Python's zoneinfo."""
    times = [datetime(2025, 7, 1, tzinfo=UTC) + timedelta(hours=n) for n in range(24)]
    zones = {times[0].astimezone(z).utcoffset(): z for z in map(ZoneInfo, available_timezones())}
    for zone in zones.values():
        texts = [time.astimezone(zone).isoformat(separator, precision) for time in times]
        assert read(texts) == (times, ())
