"""Replays early November by streaming events and requesting a prediction for each departure.

Each request waits until the stream workers have processed all events that arrived before it.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from datetime import timedelta

from tondo.app.errors import BadInput
from tondo.app.installation.actor_calls import ActorCaller, remote_call
from tondo.app.installation.actor_names import stream_actor_name
from tondo.app.installation.compose import Platform
from tondo.app.times import format_time
from tondo.examples.demo.report import DemoStepResult
from tondo.examples.demo.stage import (
    FAMILY,
    NEW_YEAR,
    NOVEMBER,
    STREAMS,
    DemoContext,
    ReplayPeriod,
    format_local_time,
    to_micros,
    to_new_york_time,
)
from tondo.examples.demo.traffic import (
    Body,
    PredictFunction,
    TimedResponse,
    TrafficStats,
    open_prediction_client,
    summarize_responses,
)
from tondo.examples.flights.replay import Event, Turn, turns
from tondo.features.durations import HOUR
from tondo.features.stream.log import EventLog
from tondo.features.system.progress import ProgressCallback

EventLogs = Mapping[str, EventLog]
CatchUpCallback = Callable[[Mapping[str, int], int], None]
"""Waits for the stream workers to reach the given offsets and timestamp."""

_TIMEOUT_S = 120.0


class ReplayClock:
    """A monotonic Clock that follows the replayed events (UTC µs)."""

    def __init__(self, now: int) -> None:
        self._now = now

    def now(self) -> int:
        """Returns the current simulated time."""
        return self._now

    def advance_to(self, timestamp: int) -> None:
        """Advances the clock. Timestamps in the past are ignored."""
        self._now = max(self._now, timestamp)


@dataclass(frozen=True, slots=True)
class ReplayStepResult(DemoStepResult):
    """The replayed period, event counts by stream, and response statistics."""

    period: ReplayPeriod
    events: Mapping[str, int]
    answers: TrafficStats

    @property
    def held(self) -> bool:
        """Whether requests were sent and all of them succeeded."""
        return self.answers.requests > 0 and not self.answers.failures

    @property
    def lines(self) -> tuple[str, ...]:
        """Report lines with event and request counts, latency and degradation."""
        stats, period = self.answers, self.period
        event_counts = ", ".join(f"{count:,} {stream}" for stream, count in self.events.items())
        fraction = stats.undegraded / max(1, stats.requests - stats.failures)
        return (
            f"{format_local_time(period.start)} to {format_local_time(period.end)}: {event_counts}",
            f"{stats.requests:,} predictions at departure, {stats.failures} failed, "
            f"p50 {stats.p50_ms:.1f} ms, p95 {stats.p95_ms:.1f} ms over HTTP",
            f"{fraction:.1%} of predictions were not degraded",
            *stats.problems,
        )


def period_after_last_event(logs: EventLogs, days: int) -> ReplayPeriod:
    """Returns the period after the last logged event, since streams cannot be rewound.

    Raises BadInput if the whole year has already been replayed.
    """
    start_time = NOVEMBER
    for log in logs.values():
        end = log.end(0)
        for event in log.read(0, end - 1, 1) if end else ():
            start_time = max(start_time, event.appended_at + 1)
    if start_time >= NEW_YEAR:
        raise BadInput(
            "all flights have already been replayed in this home",
            "Set TONDO_HOME to another folder.",
        )
    end = to_micros(to_new_york_time(start_time) + timedelta(days=days))
    return ReplayPeriod(start_time, min(end, NEW_YEAR))


@contextmanager
def _open_logs(platform: Platform, clock: ReplayClock) -> Iterator[dict[str, EventLog]]:
    """Opens the example's event logs with the replay clock."""
    library, replay_platform = platform.library(), replace(platform, clock=clock)
    sources = [library.source(name) for name in STREAMS]
    logs = {
        s.stream or s.name: replay_platform.event_log(s.stream or s.name, s.partitions)
        for s in sources
    }
    try:
        yield logs
    finally:
        for log in logs.values():
            close = getattr(log, "close", None)
            if close is not None:
                close()


def next_period(context: DemoContext) -> ReplayPeriod:
    """Returns the next period to replay."""
    with _open_logs(context.platform, ReplayClock(NOVEMBER)) as logs:
        return period_after_last_event(logs, context.days)


def first_requests(
    context: DemoContext, period: ReplayPeriod, count: int, timestamp: int
) -> list[Body]:
    """Returns a period's first ``count`` requests, with their time set to ``timestamp`` (µs)."""
    requests = (turn.request for turn in _load_turns(context, period))
    bodies = (request.body() for request in requests if request is not None)
    payloads: list[Body] = [
        {**body, "at": format_time(timestamp)} for body in itertools.islice(bodies, count)
    ]
    if not payloads:
        raise BadInput("no flights depart in this period", "Replay more days with --days.")
    return payloads


def replay(stage: DemoContext, period: ReplayPeriod) -> ReplayStepResult:
    """Replays the period on the running platform."""
    clock = ReplayClock(period.start)
    with (
        _open_logs(stage.platform, clock) as logs,
        open_prediction_client(stage.platform, FAMILY) as predict,
    ):
        catch_up = _create_catch_up(stage)
        return play_turns(
            _load_turns(stage, period), logs, clock, period, catch_up, predict, stage.advance
        )


def _load_turns(context: DemoContext, period: ReplayPeriod) -> Iterator[Turn]:
    return turns(context.sources, to_new_york_time(period.start), to_new_york_time(period.end))


def play_turns(
    replay_turns: Iterable[Turn],
    logs: EventLogs,
    clock: ReplayClock,
    period: ReplayPeriod,
    catch_up: CatchUpCallback,
    predict: PredictFunction,
    on_progress: ProgressCallback,
) -> ReplayStepResult:
    """Replays each turn: appends its events, waits for the workers, then sends its request."""
    offsets = {name: log.end(0) for name, log in logs.items()}
    responses: list[TimedResponse] = []
    for turn in replay_turns:
        append_events(turn.events, logs, clock)
        timestamp = turn.request.at if turn.request else period.end
        clock.advance_to(timestamp)
        catch_up({name: log.end(0) for name, log in logs.items()}, timestamp)
        if turn.request is not None:
            responses.append(predict(turn.request.body()))
            elapsed_hours, total_hours = (
                (end - period.start) // HOUR for end in (timestamp, period.end)
            )
            on_progress(f"replay: {format_local_time(timestamp)}", elapsed_hours, total_hours)
    events = {name: log.end(0) - offsets[name] for name, log in logs.items()}
    return ReplayStepResult(period, events, summarize_responses(responses))


def append_events(events: Sequence[Event], logs: EventLogs, clock: ReplayClock) -> None:
    """Appends events in arrival order, advancing the clock to each arrival time."""
    for (timestamp, stream), group in itertools.groupby(events, lambda e: (e.at, e.stream)):
        clock.advance_to(timestamp)
        logs[stream].append(0, [event.row for event in group])


def _create_catch_up(context: DemoContext) -> CatchUpCallback:
    """Returns a function that waits for the stream workers to catch up.

    Assumes one partition per stream. Raises Unavailable if a worker is not running or times out.
    """
    actors = ActorCaller(context.platform, context.cluster(), timeout_s=_TIMEOUT_S)

    def catch_up(offsets: Mapping[str, int], through: int) -> None:
        actors.call_each(
            {
                stream_actor_name(stream, 0): remote_call("catch_up", offset, through)
                for stream, offset in offsets.items()
            }
        )

    return catch_up
