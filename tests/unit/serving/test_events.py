"""Events over HTTP, as far as a replica goes: passed on unread, bounded, never said to stand."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pytest

from tondo.features.errors import BadInput, Unavailable
from tondo.serving.errors import Overloaded
from tondo.serving.web.access import FileKeyValidator, OpenAccess
from tondo.serving.web.shell import (
    MAX_CONCURRENT_PUSHES,
    MAX_PUSHED_BYTES,
    BoundedEventSink,
    PredictionApp,
)

PATH = "/v1/sources/taps%20new/events"


class Sink:
    """Keeps what was pushed, or fails; while shut it answers nobody."""

    def __init__(self) -> None:
        self.pushed: list[tuple[str, bytes, bool]] = []
        self.failure: Exception | None = None
        self.open = asyncio.Event()

    async def push(self, source: str, body: bytes, lines: bool) -> Mapping[str, object]:
        """Counts the bytes once it may answer."""
        self.pushed.append((source, body, lines))
        await self.open.wait()
        if self.failure is not None:
            raise self.failure
        return {"events": len(body)}


@pytest.fixture
def sink() -> Sink:
    """A sink that answers."""
    made = Sink()
    made.open.set()
    return made


def app(replica: Any, sink: Sink, kind: bytes = b"", keys: Any = None) -> Any:
    """The HTTP application before a sink; every request has this content type."""
    inner = PredictionApp(replica.predictor, keys or OpenAccess(), replica.metrics, sink)

    async def typed(scope: Any, receive: Any, send: Any) -> None:
        await inner({**scope, "headers": [(b"content-type", kind)]}, receive, send)

    return typed


@pytest.mark.parametrize(
    ("kind", "lines"),
    [(b"application/json", False), (b"", False), (b"Application/X-NDJSON; charset=utf-8", True)],
)
def test_a_body_is_passed_on_as_it_is(replica: Any, sink: Sink, kind: bytes, lines: bool) -> None:
    """With its source, and whether each line is an event."""
    status, _, answer = replica.ask(PATH, b"{not read", app=app(replica, sink, kind))
    assert (status, answer) == (200, {"events": 9})
    assert sink.pushed == [("taps new", b"{not read", lines)]


@pytest.mark.parametrize(
    ("failure", "status"),
    [(BadInput("row 3", "x"), 400), (Unavailable("no log"), 503), (RuntimeError("?"), 500)],
)
def test_what_does_not_stand_is_no_200(
    replica: Any, sink: Sink, failure: Exception, status: int
) -> None:
    """What may work later says when to try again."""
    sink.failure = failure
    found, headers, _ = replica.ask(PATH, b"{}", app=app(replica, sink))
    assert (found, headers.get("retry-after")) == (status, "1" if status == 503 else None)


def test_nobody_pushes_without_a_key(replica: Any, sink: Sink, tmp_path: Path) -> None:
    """Nor to a replica that has no event log."""
    keys = FileKeyValidator(tmp_path / "none.json", replica.clock)
    assert replica.ask(PATH, b"{}", app=app(replica, sink, keys=keys))[0] == 401
    assert replica.ask(PATH, b"{}")[0] == 404
    assert replica.ask(PATH, method="GET", app=app(replica, sink))[0] == 405
    assert sink.pushed == []


def test_what_is_too_much_is_refused_and_not_passed_on() -> None:
    """By requests and by bytes; there is room again once others were answered."""

    async def full(size: int, count: int) -> None:
        sink = Sink()
        events = BoundedEventSink(sink)
        waiting = [
            asyncio.ensure_future(events.push("s", b" " * size, False)) for _ in range(count)
        ]
        await asyncio.sleep(0)
        with pytest.raises(Overloaded):
            await events.push("s", b" " * size, False)
        assert len(sink.pushed) == count
        sink.open.set()
        await asyncio.gather(*waiting)
        assert await events.push("s", b" " * size, False)

    asyncio.run(full(1, MAX_CONCURRENT_PUSHES))
    asyncio.run(full(MAX_PUSHED_BYTES // 2, 2))
