"""While the event writer is not running, only events that it would accept get a 503."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from tests.support.app.event_intake import STILL, TAPS
from tondo.app.catalog.changes import Put
from tondo.app.catalog.resources import resource_from_definition
from tondo.app.data.streams.service.event_sources import ValidatingEventSink
from tondo.app.errors import TondoError, Unavailable
from tondo.app.installation.compose import Platform
from tondo.app.installation.settings import load_settings
from tondo.features import Source
from tondo.serving.errors import NoEventWriter
from tondo.serving.web.problem import error_status

TOPIC = Source(
    "topic",
    table="lake.topic",
    stream="kafka://broker:9092/t",
    event_time="at",
    schema=STILL.schema,
)


class NoWriter:
    """The sink of a replica whose event writer is not running."""

    async def push(self, source: str, body: bytes, lines: bool) -> Mapping[str, object]:
        """Fails."""
        raise Unavailable("tondo:events is not running")


@pytest.mark.parametrize(
    ("source", "status", "message"),
    [
        ("still", 404, "has no stream"),
        ("unknown", 404, "Source 'unknown' not found"),
        ("topic", 409, "come from kafka://"),
        ("taps", 503, "is not running"),
    ],
)
def test_the_status_says_whether_a_retry_can_succeed(
    tmp_path: Path, source: str, status: int, message: str
) -> None:
    """It can for a stream that was just applied."""
    platform = Platform(load_settings().model_copy(update={"home": tmp_path / "h"}))
    with platform.catalog_writer("a test") as catalog:
        catalog.write([Put(resource_from_definition(each), 0) for each in (STILL, TAPS, TOPIC)])
    with pytest.raises(TondoError, match=message) as caught:
        asyncio.run(ValidatingEventSink(platform, NoWriter()).push(source, b"{}", False))
    assert error_status(caught.value)[0] == status


@pytest.mark.parametrize(
    ("error", "patience_s", "pushes"),
    [(NoEventWriter, 60, 3), (NoEventWriter, 0, 1), (Unavailable, 60, 1)],
)
def test_events_wait_only_if_no_writer_has_seen_them(tmp_path, error, patience_s, pushes):
    """After any other error they may have been written."""
    platform = Platform(load_settings().model_copy(update={"home": tmp_path / "h"}))
    with platform.catalog_writer("a test") as catalog:
        catalog.write([Put(resource_from_definition(TAPS), 0)])
    writer = SimpleNamespace(push=AsyncMock(side_effect=[error("away"), error("away"), {"n": 1}]))
    push = ValidatingEventSink(platform, writer, patience_s).push("taps", b"{}", False)
    if pushes == 3:
        assert asyncio.run(push) == {"n": 1}
    else:
        with pytest.raises(error):
            asyncio.run(push)
    assert writer.push.await_count == pushes
