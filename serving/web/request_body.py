"""Reads ASGI request bodies and rejects incomplete requests."""

from __future__ import annotations

import asyncio
import gzip
import io
import zlib
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, MutableMapping
from typing import Any

from tondo.features.errors import BadInput
from tondo.features.system.deadline import Deadline
from tondo.serving.errors import Overloaded
from tondo.serving.inputs.body import MAX_BODY, body_too_large_error

Message = MutableMapping[str, Any]
Receive = Callable[[], Awaitable[Message]]
CLIENT_GONE = 0
"""The deadline set when a client is too slow or disconnects. This is not a service failure."""
_GZIP_MAGIC = b"\x1f\x8b"


async def iter_body_chunks(receive: Receive) -> AsyncIterator[bytes]:
    """Yields the body's chunks. Raises BadInput if the client disconnects early."""
    has_more = True
    while has_more:
        message = await receive()
        check_connected(message)
        yield message.get("body", b"")
        has_more = message.get("more_body", False)


async def discard_body(receive: Receive) -> None:
    """Reads and discards a body, because a response may only follow a complete request."""
    while (await receive()).get("more_body", False):
        pass


def check_connected(message: Message) -> None:
    """Raises BadInput if the client has disconnected before the end of the body."""
    if message["type"] == "http.disconnect":
        raise BadInput(
            "the connection closed before the request was complete", "Retry the request."
        )


class BodyBudget:
    """Tracks and limits the memory that a replica uses for large request bodies."""

    def __init__(self, max_bytes: int = 64 * MAX_BODY) -> None:
        self.most = max_bytes
        self.held = 0


class IncomingBody:
    """A request body that counts toward the memory limit inside a ``with`` block."""

    __slots__ = ("_bodies", "_receive", "_size", "is_read")

    def __init__(self, budget: BodyBudget, receive: Receive) -> None:
        self._bodies = budget
        self._receive = receive
        self.is_read = False
        self._size = 0

    def __enter__(self) -> IncomingBody:
        return self

    def __exit__(self, *exc_info: object) -> None:
        self._release()

    async def read(self, headers: Mapping[bytes, bytes]) -> bytes:
        """Reads and decompresses the whole body. Raises BadInput, TooLarge or Overloaded."""
        self.is_read = True
        message = await self._receive()
        body: bytes = message.get("body", b"")
        if message.get("more_body", False):
            body = await self._read_remaining([body])
        elif len(body) > MAX_BODY:
            raise body_too_large_error(len(body))
        encoding = headers.get(b"content-encoding")
        if encoding is None:
            return body
        content = await asyncio.to_thread(_decompress, body, encoding.lower())
        self._reserve_memory(len(content))
        return content

    async def drop(self) -> None:
        """Discards the body, unless it was read."""
        if not self.is_read:
            await discard_body(self._receive)

    async def await_reply[T](self, reply: Awaitable[T], deadline: Deadline) -> T:
        """Awaits a response, expiring its deadline if the client disconnects."""

        async def watch_disconnect() -> None:
            while (await self._receive())["type"] != "http.disconnect":
                pass
            deadline.until = CLIENT_GONE

        watcher = asyncio.create_task(watch_disconnect())
        try:
            return await reply
        finally:
            watcher.cancel()

    async def _read_remaining(self, chunks: list[bytes]) -> bytes:
        size, has_more = len(chunks[0]), True
        rejection_error: Exception | None = None
        while has_more:
            message = await self._receive()
            check_connected(message)
            chunk: bytes = message.get("body", b"")
            size += len(chunk)
            has_more = message.get("more_body", False)
            # A refused body is read to its end, because a response may only follow a complete
            # request.
            if rejection_error is None and size <= MAX_BODY:
                try:
                    self._reserve_memory(len(chunk))
                    chunks.append(chunk)
                except Overloaded as error:
                    rejection_error = error
            if rejection_error is not None or size > MAX_BODY:
                chunks.clear()
                self._release()
        if size > MAX_BODY:
            raise body_too_large_error(size)
        if rejection_error is not None:
            raise rejection_error
        return b"".join(chunks)

    def _reserve_memory(self, size: int) -> None:
        budget = self._bodies
        if budget.held + size > budget.most:
            message = f"in-flight request bodies already use {budget.held:,} bytes"
            raise Overloaded(message, "Try again shortly, or send fewer rows at once.")
        self._size += size
        budget.held += size

    def _release(self) -> None:
        self._bodies.held -= self._size
        self._size = 0


def _decompress(body: bytes, encoding: bytes) -> bytes:
    """Decompresses a request body. Raises BadInput if invalid, or TooLarge above the limit.

    An uncompressed JSON object is returned unchanged regardless of ``Content-Encoding``, because
    ``tritonclient`` can send a stale header from an earlier request.
    """
    if encoding in (b"", b"identity") or body.startswith(b"{"):
        return body
    if encoding not in (b"gzip", b"deflate"):
        raise BadInput(
            f"unsupported content encoding {encoding.decode('latin-1')!r}", "Use gzip or deflate."
        )
    try:
        content = _gunzip(body) if body.startswith(_GZIP_MAGIC) else _inflate(body)
    except (zlib.error, gzip.BadGzipFile) as error:
        raise BadInput(f"the compressed body is corrupt: {error}") from None
    except EOFError:
        raise BadInput("the compressed body is truncated") from None
    if len(content) > MAX_BODY:
        raise body_too_large_error(len(content))
    return content


def _gunzip(body: bytes) -> bytes:
    """Decompresses all gzip members. Appending to a gzip file adds a member."""
    with gzip.GzipFile(fileobj=io.BytesIO(body)) as file:
        return file.read(MAX_BODY + 1)


def _inflate(body: bytes) -> bytes:
    decompressor = zlib.decompressobj()
    content = decompressor.decompress(body, MAX_BODY + 1)
    if len(content) <= MAX_BODY and not decompressor.eof:
        raise EOFError
    return content
