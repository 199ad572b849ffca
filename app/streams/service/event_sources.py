"""Distinguishes sources that never accept events from an event writer that is not up yet."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING

from tondo.app.errors import Conflict, NotFound, Unavailable
from tondo.app.installation.compose import Platform
from tondo.features.definitions.sources import Source

if TYPE_CHECKING:
    from tondo.serving.web.shell import EventSink


def check_streamed(source: Source) -> None:
    """Raises NotFound for a source without a stream."""
    if source.stream is None:
        raise NotFound(
            f"source {source.name!r} has no stream, so it does not accept events",
            'Add stream="NAME" to its definition and apply it, or load files with: '
            f"tondo features ingest {source.name} FILE",
        )


def check_no_topic(source: Source) -> None:
    """Raises Conflict for a source whose events come from a topic."""
    if source.topic is not None:
        raise Conflict(
            f"the events of {source.name} come from {source.topic}", "Publish them to that topic."
        )


@dataclass(frozen=True, slots=True)
class CheckedEvents:
    """Implements EventSink: passes on Unavailable only if a retry can succeed.

    The event writer knows which sources take events, but it runs only while one of them has a
    stream. So the catalog is read whenever the writer does not respond.
    """

    platform: Platform
    writer: EventSink

    async def push(self, source: str, body: bytes, lines: bool) -> Mapping[str, object]:
        """Returns the writer's result. Raises NotFound or Conflict if a retry cannot help."""
        try:
            return await self.writer.push(source, body, lines)
        except Unavailable:
            await asyncio.to_thread(self._check, source)
            raise

    def _check(self, name: str) -> None:
        if self.platform.home.copied.exists() and not self.platform.settings.state.url:
            return  # the catalog is on another node's disk
        with self.platform.catalog() as catalog:
            source = catalog.get("Source", name).resource.definition
        if isinstance(source, Source):
            check_streamed(source)
            check_no_topic(source)
