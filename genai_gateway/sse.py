"""Parses and writes server-sent events."""

from __future__ import annotations

from tondo.genai_gateway.errors import UpstreamFailed

MAX_EVENT_BYTES = 16 * 1024 * 1024
_CARRIAGE_RETURN = ord("\r")


class EventParser:
    """Incrementally parses server-sent events into ``(event, data)`` pairs.

    Comments and other fields are ignored. Raises UpstreamFailed if a line exceeds 16 MiB.
    """

    __slots__ = ("_buffer", "_data", "_event")
    kind = "text/event-stream"

    def __init__(self) -> None:
        self._buffer = bytearray()
        self._event = b""
        self._data: list[bytes] = []

    def feed(self, chunk: bytes) -> list[tuple[bytes, bytes]]:
        """Consumes a chunk of bytes and returns any events that are now complete."""
        events: list[tuple[bytes, bytes]] = []
        lines = chunk.split(b"\n")
        rest = lines.pop()
        if lines and self._buffer:
            lines[0], self._buffer = b"".join((self._buffer, lines[0])), bytearray()
        self._buffer += rest  # in place, since an image is one line of many chunks
        if len(self._buffer) > MAX_EVENT_BYTES:
            raise UpstreamFailed("the upstream sent an event larger than 16 MiB")
        for line in lines:
            if line.startswith(b"data: ") and line[-1] != _CARRIAGE_RETURN:
                # The fast path, for nearly every line that is not empty.
                self._data.append(line[6:])
                continue
            line = line.removesuffix(b"\r")
            if line:
                self._parse_field(line)
            elif self._data:
                events.append((self._event, b"\n".join(self._data)))
                self._event, self._data = b"", []
        return events

    def _parse_field(self, line: bytes) -> None:
        name, _, value = line.partition(b":")
        value = value.removeprefix(b" ")
        if name == b"data":
            self._data.append(value)
        elif name == b"event":
            self._event = value


def encode_raw_event(name: bytes, data: bytes) -> bytes:
    """Encodes a provider's event for forwarding. ``name`` may be empty."""
    if b"\n" in data:
        data = data.replace(b"\n", b"\ndata: ")
    return b"event: %b\ndata: %b\n\n" % (name, data) if name else b"data: %b\n\n" % data


def encode_data_event(data: bytes) -> bytes:
    """Encodes an unnamed server-sent event."""
    return b"data: " + data + b"\n\n"


def encode_named_event(name: str, data: bytes) -> bytes:
    """Encodes a named server-sent event."""
    return b"event: " + name.encode() + b"\ndata: " + data + b"\n\n"
