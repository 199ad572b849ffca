"""A source and views whose features are durations."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import Any

import orjson

import tondo.features as f
from tondo.features import col, ref
from tondo.features.definitions.decoding import from_data
from tondo.features.definitions.serial import to_data

NOW = datetime(2026, 6, 1, tzinfo=UTC)
SCHEMA = {"k": str, "at": datetime, "due": datetime, "n": int, "wait_us": int}
SOURCE = f.Source("s", table="lake.s", event_time="at", schema=SCHEMA)
ROW = {"k": "a", "at": NOW - timedelta(100), "due": NOW - timedelta(110), "n": 3, "wait_us": 5}
LATE = col("at") - col("due")
IDLE = f.query_time() - ref("last")
WEEK_US = 604_800_000_000


def view(source: f.Source = SOURCE, **features: Any) -> f.FeatureView:
    """A view with these features and a few to build on."""
    common = {"last": f.last(col("at")), "late": f.mean(LATE), "count": f.count()}
    return f.FeatureView("v", entity=f.Entity("k", "k"), source=source, features=common | features)


def stored(definition: Any) -> Any:
    """The definition after a trip through JSON."""
    return from_data(orjson.loads(orjson.dumps(to_data(definition))))


def value(feature: Any) -> Any:
    """The feature for one payment, 100 days ago and 10 days late; the same once it is stored."""
    defined = view(x=feature)
    assert stored(defined) == defined
    return f.FeatureView.test(stored(defined), [ROW], NOW)["x"]


RIGHT_WITH_A_WARNING = [
    lambda week, second: f.count().where(col("n") < week),
    lambda week, second: f.sum(col("n") / week),
    lambda week, second: f.sum(week / col("n")),
    lambda week, second: f.last(col("n").clip(0, week).fill_null(week)),
    lambda week, second: f.last((col("n") + week).cast(datetime)),
    lambda week, second: f.last(col("n") * (1 / week)),
    lambda week, second: f.count().where(col("wait_us") < week / 1000),
    lambda week, second: ref("count") / week * 86_400e6,
    lambda week, second: ref("count") * 1000 < week,
    lambda week, second: ref("count") / IDLE * week / 1e6,
    lambda week, second: abs(ref("count") / IDLE * week).fill_null(0) / 1e6,
    lambda week, second: IDLE / 3600 / week * 3.6e9,
    lambda week, second: IDLE / second * 1e6,
    lambda week, second: IDLE / week * 1e6,
    lambda week, second: IDLE < 250_000.0,
    lambda week, second: IDLE.fill_null(31_536_000_000) < 31_536_000_000,
]
"""Features that are right if their numbers are in the units that they assume."""
