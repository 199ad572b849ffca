"""A view with history, for materialization and online reads."""

from __future__ import annotations

from tondo.features import (
    Entity,
    FeatureService,
    FeatureView,
    RequestView,
    Source,
    col,
    count,
    last,
    mean,
    query_time,
    ref,
)
from tondo.features import sum as total
from tondo.features.definitions.library import Library, resolve
from tondo.features.definitions.plan import ServicePlan
from tondo.features.durations import HOUR, MINUTE

NOON = 1_383_307_200_000_000
SCHEMA = {"k": str, "b": int, "x": float, "n": int, "at": "time", "known": "time"}
SOURCE = Source("src", table="lake.src", stream="src", event_time="at", available_at="known",
                schema=SCHEMA)  # fmt: skip
PAIR = Entity("pair", key=("k", "b"), type=(str, int))
VIEW = FeatureView("spent", entity=PAIR, source=SOURCE, ttl=6 * HOUR, features={
    "n": count().over(HOUR), "mean": mean(col("x")).over(3 * HOUR), "last_at": last(col("at")),
    "age": query_time() - ref("last_at"), "big": total(col("n")),
})  # fmt: skip
ASKED = RequestView("asked", request={"limit": float}, features={
    "over": ref("spent:mean") > col("limit"), "prev": ref("prev:n") + 0,
})  # fmt: skip
SERVICE = FeatureService("svc", [VIEW, VIEW.as_("prev", key={"k": "prev_k"}), ASKED])
LIBRARY = Library.from_definitions([VIEW, ASKED, SERVICE])
EVENTS = [
    {"k": "a", "b": 1, "x": 1.0, "n": 2**62, "at": NOON - 2 * HOUR, "known": NOON - 2 * HOUR},
    {"k": "a", "b": 1, "x": 2.0, "n": 2**62, "at": NOON - 30 * MINUTE, "known": NOON - MINUTE},
    {"k": "c", "b": 1, "x": 8.0, "n": 1, "at": NOON - HOUR, "known": NOON - HOUR},
    {"k": None, "b": 1, "x": 9.0, "n": 1, "at": NOON - HOUR, "known": NOON - HOUR},
]
ROW = {"k": "a", "b": 1, "prev_k": "c", "limit": 1.25}
HISTORY = {"n": 1, "mean": 1.5, "last_at": "2013-11-01T11:30:00+00:00", "age": 1800.0, "big": None}


def plan() -> ServicePlan:
    """The service."""
    return resolve(LIBRARY, "svc")


def nothing(what: str, done: int, total: int) -> None:
    """Progress that nobody looks at."""
