"""A local time means the same whether or not the other values have Arrow's usual form."""

from datetime import datetime, timedelta
from random import Random
from zoneinfo import ZoneInfo

import pyarrow as pa
import pytest

from tondo.features.reading.column import AmbiguousValue, BadColumn, ColumnContext
from tondo.features.reading.format import Format
from tondo.features.reading.times import times_from_text

FORMS = {"%Y-%m-%d": 3, "%Y-%m-%d %H:%M": 5, "%Y-%m-%dT%H:%M:%S": 6, "%Y-%m-%d %H:%M:%S.%f": 7}


def parse(texts, zone):
    return times_from_text(ColumnContext("a.csv", "t", 1, Format(times=zone)), pa.array(texts))


@pytest.mark.parametrize("other", [[], ["1 Jun 2026"]])
@pytest.mark.parametrize("zone", ["UTC", "Asia/Kolkata"])
def test_local_times_equal_those_of_python(zone, other):
    random, start = Random(0), datetime(1980, 1, 1, tzinfo=ZoneInfo(zone))
    texts, expected = [None, "NA"], [None, None]
    for form in random.choices([*FORMS], k=300):
        time = start + timedelta(microseconds=random.randrange(3 * 10**15))
        texts.append(time.strftime(form))
        fields = (*time.timetuple()[:6], time.microsecond)[: FORMS[form]]
        expected.append(datetime(*fields, tzinfo=start.tzinfo))
    assert parse(texts + other, zone).to_pylist()[: len(texts)] == expected


@pytest.mark.parametrize("other", [[], ["1 Jun 2026"]])
def test_errors_are_the_same(other):
    with pytest.raises(AmbiguousValue, match=r"row 2.*'2025-01-31 10:00' has no time zone"):
        parse(["", "2025-01-31 10:00", *other], None)
    with pytest.raises(BadColumn, match="'2025-01-31 10' is not a valid timestamp"):
        parse(["2025-01-31 10", *other], "UTC")
