"""Checks whether a source accepts pushed events, so that invalid requests fail fast."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from dataclasses import dataclass
from time import monotonic
from typing import TYPE_CHECKING

from tondo.app.errors import Conflict, NotFound, Unavailable
from tondo.app.installation.compose import Platform
from tondo.features.definitions.sources import Source
from tondo.serving.errors import NoEventWriter

if TYPE_CHECKING:
    from tondo.serving.web.shell import EventSink

_RETRY_INTERVAL_S = 0.2


def require_stream(source: Source) -> None:
    """Raises NotFound if the source has no stream."""
    if source.derived is not None:
        raise NotFound(
            f"source {source.name!r} is derived, so it does not accept events",
            f"Send them to its inputs, then run: tondo features derive {source.name}",
        )
    if source.stream is None:
        raise NotFound(
            f"source {source.name!r} has no stream, so it does not accept events",
            'Add stream="NAME" to its definition and apply it, or load files with: '
            f"tondo features ingest {source.name} FILE",
        )


def check_no_topic(source: Source) -> None:
    """Raises Conflict if the source consumes a Kafka topic."""
    if source.topic is not None:
        raise Conflict(
            f"the events of {source.name} come from {source.topic}",
            "Publish them to that topic.",
        )


@dataclass(frozen=True, slots=True)
class ValidatingEventSink:
    """An EventSink that only raises Unavailable if a retry can succeed.

    The event writer normally validates the source, but it only runs if at least one source has a
    stream. If the writer is unavailable, the source is validated against the catalog instead.
    Valid events then wait up to ``patience_s`` for a writer that is moving or starting.
    """

    platform: Platform
    writer: EventSink
    patience_s: float = 30.0

    async def push(self, source: str, body: bytes, lines: bool) -> Mapping[str, object]:
        """Forwards events to the writer. Raises NotFound or Conflict if a retry cannot help."""
        give_up_at: float | None = None
        while True:
            try:
                return await self.writer.push(source, body, lines)
            except Unavailable as error:
                if give_up_at is None:
                    await asyncio.to_thread(self._validate_source, source)
                    give_up_at = monotonic() + self.patience_s
                if not isinstance(error, NoEventWriter) or monotonic() >= give_up_at:
                    raise
            await asyncio.sleep(_RETRY_INTERVAL_S)

    def _validate_source(self, name: str) -> None:
        if self.platform.home.copied.exists() and not self.platform.settings.state.url:
            return  # the catalog is on another node's disk
        with self.platform.catalog() as catalog:
            source = catalog.get("Source", name).resource.definition
        if isinstance(source, Source):
            require_stream(source)
            check_no_topic(source)
