"""The replay keeps its promise of order, and counts every answer."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import orjson
import pytest

from tests.support.features.memory_log import MemoryLog
from tondo.app.errors import BadInput
from tondo.app.times import format_time
from tondo.examples.demo.replay import (
    ReplayClock,
    ReplayStepResult,
    append_events,
    period_after_last_event,
    play_turns,
)
from tondo.examples.demo.stage import NEW_YEAR, NOVEMBER, ReplayPeriod
from tondo.examples.demo.traffic import Body, TimedResponse, parse_response, summarize_responses
from tondo.examples.flights.replay import Event, Request, Turn

DAY, HOUR = 86_400_000_000, 3_600_000_000
STREAMS = ("departures", "landings", "weather")


class Platformlet:
    """Logs, workers and a service in memory, which write down what they saw in what order."""

    def __init__(self) -> None:
        self.clock = ReplayClock(NOVEMBER)
        self.logs = {name: MemoryLog(1, self.clock) for name in STREAMS}
        self.passed: dict[str, int] = {}
        self.through = 0
        self.seen: list[tuple[int, dict[str, int]]] = []
        self.broken: set[str] = set()

    def catch_up(self, offsets: Mapping[str, int], through: int) -> None:
        """The workers pass everything that is in the logs."""
        for name, offset in offsets.items():
            assert offset <= self.logs[name].end(0)
        self.passed, self.through = dict(offsets), through

    def ask(self, body: Body) -> TimedResponse:
        """Answers, and remembers what the stream had passed by then."""
        self.seen.append((self.through, dict(self.passed)))
        if body["entities"]["carrier"] in self.broken:
            return TimedResponse(9.0, problem="503: away")
        return TimedResponse(2.0, version=1)

    def play(self, story: list[Turn], span: ReplayPeriod) -> ReplayStepResult:
        """Plays turns."""
        told: list[Any] = []
        return play_turns(
            story, self.logs, self.clock, span, self.catch_up, self.ask, lambda *a: told.append(a)
        )


def question(moment: int, carrier: str = "UA") -> Request:
    """A question of a carrier."""
    return Request(moment, f"f{moment}", {"carrier": carrier}, {}, None)


def event(moment: int, stream: str = "landings") -> Event:
    """An event that became known at a moment."""
    return Event(moment, stream, {"known": moment})


def test_a_question_comes_after_all_that_was_known_before_it() -> None:
    """Every worker has passed every earlier event, and nothing later is in any log."""
    world, start = Platformlet(), NOVEMBER
    story = [
        Turn((event(start + 1), event(start + 2, "weather")), question(start + 3)),
        Turn((), question(start + 3)),
        Turn((event(start + 4), event(start + 4), event(start + 5)), question(start + 9)),
        Turn((event(start + 9),), None),
    ]
    done = world.play(story, ReplayPeriod(start, start + 20))
    assert world.seen == [
        (start + 3, {"departures": 0, "landings": 1, "weather": 1}),
        (start + 3, {"departures": 0, "landings": 1, "weather": 1}),
        (start + 9, {"departures": 0, "landings": 4, "weather": 1}),
    ]
    assert done.events == {"departures": 0, "landings": 5, "weather": 1}
    assert (done.answers.requests, done.held) == (3, True)
    assert world.through == start + 20, "the end is reached, so that nothing hangs in the air"


def test_one_failed_answer_fails_the_replay() -> None:
    """A request that was not answered is counted, named, and spoils the step."""
    world = Platformlet()
    world.broken = {"AA"}
    story = [Turn((), question(NOVEMBER + i, c)) for i, c in enumerate(["UA", "AA", "UA", "AA"])]
    done = world.play(story, ReplayPeriod(NOVEMBER, NOVEMBER + 9))
    assert (done.answers.requests, done.answers.failures, done.held) == (4, 2, False)
    assert done.lines[-1] == "503: away (2 times)"


def test_a_new_home_begins_in_november() -> None:
    """Empty logs begin with the first of November on New York's clocks."""
    assert format_time(NOVEMBER) == "2013-11-01T04:00:00Z"
    span = period_after_last_event(Platformlet().logs, days=2)
    assert span == ReplayPeriod(NOVEMBER, NOVEMBER + 2 * DAY)


def test_a_second_run_goes_on_where_the_streams_stand() -> None:
    """A stream cannot go back: the next run begins after the last event of any log."""
    world = Platformlet()
    last = event(NOVEMBER + 47 * HOUR, "weather")
    append_events([event(NOVEMBER + 40 * HOUR), last], world.logs, world.clock)
    span = period_after_last_event(world.logs, days=1)
    assert span.start == NOVEMBER + 47 * HOUR + 1
    # The clocks go back on 3 November, so that day of New York's has 25 hours.
    assert span.end - span.start == 25 * HOUR


def test_the_year_ends() -> None:
    """A replay stops at the new year, and a home that is there already is told so."""
    world = Platformlet()
    append_events([event(NEW_YEAR - HOUR)], world.logs, world.clock)
    assert period_after_last_event(world.logs, days=2).end == NEW_YEAR
    append_events([event(NEW_YEAR)], world.logs, world.clock)
    with pytest.raises(BadInput, match="already been replayed"):
        period_after_last_event(world.logs, days=2)


def test_the_tally_counts_versions_levels_and_latency() -> None:
    """Latency is of the answered requests, and every version that answered is counted."""
    answers = [TimedResponse(float(i), version=1 + i % 2, level=i % 4 // 3) for i in range(1, 101)]
    done = summarize_responses([*answers, TimedResponse(900.0, problem="502: gone")])
    assert (done.requests, done.failures, done.undegraded) == (101, 1, 75)
    assert (round(done.p50_ms), round(done.p95_ms)) == (50, 95)
    assert done.versions == {"1": 50, "2": 50}
    assert summarize_responses([]).requests == 0


def test_an_answer_is_read_or_its_problem_is_told() -> None:
    """Anything that is not a whole answer is a problem, not an exception."""
    good = {"degradation": {"level": 0}, "model": {"version": 4}, "predictions": [0.25]}
    assert parse_response(200, orjson.dumps(good), 1.0) == TimedResponse(1.0, 4, 0, 0.25)
    assert parse_response(503, b'{"detail": "no model"}', 1.0).problem == "503: no model"
    assert "gateway" in parse_response(502, b"<html>bad gateway", 1.0).problem
    assert parse_response(200, b"{}", 1.0).problem
    assert parse_response(200, b"[]", 1.0).problem
    assert parse_response(200, orjson.dumps({**good, "predictions": []}), 1.0).problem
