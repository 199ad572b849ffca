"""Pushed events into the logs: all of a request or nothing, and nobody is locked out."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import orjson
import pytest

from tests.support.app.event_intake import STILL, TAPS
from tests.support.findings.texts import finding_texts
from tondo.app.catalog.changes import Put
from tondo.app.catalog.resources import resource_from_definition
from tondo.app.data.streams.service.event_intake import EventIntake
from tondo.app.errors import BadInput, NotFound, Unavailable
from tondo.app.installation.compose import Platform
from tondo.app.installation.settings import load_settings
from tondo.features.stream.intake import assign_partitions


@pytest.fixture
def platform(tmp_path: Path) -> Platform:
    """An installation that knows two sources, one of them streamed."""
    made = Platform(load_settings().model_copy(update={"home": tmp_path / "h"}))
    with made.catalog_writer("a test") as catalog:
        catalog.write(
            [Put(resource_from_definition(TAPS), 0), Put(resource_from_definition(STILL), 0)]
        )
    return made


def taps(count: int) -> list[dict[str, Any]]:
    """Taps of a few cards."""
    return [{"id": f"i{i}", "card": f"c{i % 5}", "at": "2026-01-01T00:00Z"} for i in range(count)]


def push(intake: EventIntake, events: Any, source: str = "taps") -> dict[str, Any]:
    """One request."""
    return intake.push(source, orjson.dumps(events), False)


def test_events_are_stored_at_the_returned_offsets(platform: Platform) -> None:
    """Each in its partition, as files are placed, from the offset that was told."""
    intake = EventIntake(platform)
    told = [push(intake, taps(20)), push(intake, taps(1)[0])]
    log = platform.event_log("taps", 2)
    assert [answer["events"] for answer in told] == [20, 1]
    assert sum(part["events"] for part in told[0]["partitions"]) == 20
    for answer, sent in zip(told, [taps(20), taps(1)], strict=True):
        found = []
        for part in answer["partitions"]:
            events = log.read(part["partition"], part["offset"], part["events"])
            found += [event.row["id"] for event in events]
        assert sorted(found) == sorted(event["id"] for event in sent)
    import pyarrow as pa

    rows = pa.table({name: [tap[name] for tap in taps(20)] for name in ("card", "id")})
    counted = assign_partitions(TAPS, rows, 2).count(0)
    assert log.end(0) == counted + (assign_partitions(TAPS, rows.slice(0, 1), 2) == [0])


def test_the_answer_has_decisions_about_local_times(platform: Platform) -> None:
    """At the end of daylight saving time in New York, 01:30 occurs twice."""
    clock = replace(TAPS, name="clock", stream="clock", times="America/New_York")
    with platform.catalog_writer("a test") as catalog:
        catalog.write([Put(resource_from_definition(clock), 0)])
    intake = EventIntake(platform)
    events = [{"id": "a", "at": f"2025-11-02 0{hour}:30"} for hour in (0, 1)]
    assert "findings" not in push(intake, events[0], "clock")
    (remark,) = finding_texts(push(intake, events, "clock"))
    assert remark.endswith("the earlier time was used in 1 of the rows")


def test_one_bad_event_refuses_all(platform: Platform) -> None:
    """Nothing of the request is in the log."""
    intake = EventIntake(platform)
    with pytest.raises(BadInput, match="'card', row 3"):
        push(intake, [*taps(2), taps(1)[0] | {"card": 7}])
    log = platform.event_log("taps", 2)
    assert (log.end(0), log.end(1)) == (0, 0)


@pytest.mark.parametrize(("source", "told"), [("tap", "Did you mean taps"), ("still", "stream=")])
def test_a_source_that_takes_no_events(platform: Platform, source: str, told: str) -> None:
    """Names a similar source, or says how to give this one a stream."""
    with pytest.raises(NotFound) as caught:
        push(EventIntake(platform), taps(1), source)
    assert told in caught.value.hint


def test_a_partition_that_somebody_else_has(platform: Platform) -> None:
    """Is told as unavailable, with nothing appended; once he is gone the next request is taken.

    And who has not pushed for a while lets others append.
    """
    intake, other = EventIntake(platform), platform.event_log("taps", 2)
    other.append(0, [{}])
    other.append(1, [{}])
    with pytest.raises(Unavailable, match="already appending"):
        push(intake, taps(20))
    close: Callable[[], None] = other.close  # type: ignore[attr-defined]
    close()
    push(intake, taps(20))
    assert other.end(0) + other.end(1) == 22
    intake.let_go()  # it was used since the last look
    assert push(intake, taps(1)[0])["events"] == 1
    intake.let_go()
    intake.let_go()
    assert other.append(0, [{}]) + other.append(1, [{}]) == 25


def test_intake_uses_the_current_source_definition(platform: Platform) -> None:
    """A column that was applied is taken from then on."""
    intake = EventIntake(platform)
    more = {**taps(1)[0], "amount": 1.5}
    with pytest.raises(BadInput, match="unknown field 'amount'"):
        push(intake, more)
    changed = TAPS.with_schema({**TAPS.columns, "amount": "float"})
    with platform.catalog_writer("a test") as catalog:
        catalog.write(
            [Put(resource_from_definition(changed), catalog.get("Source", "taps").version)]
        )
    assert push(intake, more)["events"] == 1
    assert intake.append("taps", 0, [{"id": "x"}]) >= 1
