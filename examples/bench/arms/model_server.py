"""A zero-latency stub LLM server. Run it as a module with the port as its argument.

Serves OpenAI chat completions, streamed or not. The path starts with the number of words to stream
and the milliseconds between them: ``/64/20/chat/completions``. Requests are only partially parsed.
Each streamed word ends in the time at which it was sent, in letters, which no guardrail redacts.
"""

from __future__ import annotations

import asyncio
import sys
import time

import orjson

_COMMON_FIELDS = {"id": "chatcmpl-1", "object": "chat.completion", "created": 1, "model": "bench"}


def _full_response() -> bytes:
    message = {"role": "assistant", "content": "word " * 20}
    choice = {"index": 0, "message": message, "finish_reason": "stop"}
    usage = {"prompt_tokens": 50, "completion_tokens": 20, "total_tokens": 70}
    body = orjson.dumps({**_COMMON_FIELDS, "choices": [choice], "usage": usage})
    head = b"HTTP/1.1 200 OK\r\ncontent-type: application/json\r\ncontent-length: %d\r\n\r\n"
    return head % len(body) + body


def _encode_event(delta: dict[str, str], finish_reason: str | None = None) -> bytes:
    choice = {"index": 0, "delta": delta, "finish_reason": finish_reason}
    common_fields = {**_COMMON_FIELDS, "object": "chat.completion.chunk"}
    return _encode_chunk(b"data: " + orjson.dumps({**common_fields, "choices": [choice]}) + b"\n\n")


def _encode_chunk(data: bytes) -> bytes:
    return b"%x\r\n%s\r\n" % (len(data), data)


_FULL_RESPONSE = _full_response()
_STREAM_HEADERS = (
    b"HTTP/1.1 200 OK\r\ncontent-type: text/event-stream\r\ntransfer-encoding: chunked\r\n\r\n"
)
_FIRST_CHUNK = _encode_event({"role": "assistant", "content": ""})
_WORD_CHUNK = _encode_event({"content": " word" + "@" * 8}).replace(b"@" * 8, b"%b")
_HEX_TO_LETTERS = bytes.maketrans(b"0123456789abcdef", b"abcdefghijklmnop")
_LAST_CHUNK = _encode_event({}, "stop") + _encode_chunk(b"data: [DONE]\n\n") + _encode_chunk(b"")


class ModelConnection(asyncio.Protocol):
    """Handles one HTTP connection to the stub server."""

    def __init__(self) -> None:
        self._buffer = b""
        self._loop = asyncio.get_running_loop()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Stores the transport."""
        self._transport: asyncio.Transport = transport  # type: ignore[assignment]

    def data_received(self, data: bytes) -> None:
        """Responds to every complete request in the buffer."""
        self._buffer += data
        while (end := self._buffer.find(b"\r\n\r\n")) >= 0:
            head = self._buffer[:end].lower()
            _, word_count, interval_ms, _ = head.split(b"/", 3)
            header_offset = head.find(b"content-length:")
            length = int(head[header_offset + 15 :].split(b"\r\n")[0]) if header_offset >= 0 else 0
            if len(self._buffer) < end + 4 + length:
                return
            body = self._buffer[end + 4 : end + 4 + length]
            self._buffer = self._buffer[end + 4 + length :]
            if b'"stream":true' in body or b'"stream": true' in body:
                self._transport.write(_STREAM_HEADERS + _FIRST_CHUNK)
                interval_s = int(interval_ms) / 1_000
                self._loop.call_soon(self._stream_words, int(word_count), interval_s)
            else:
                self._transport.write(_FULL_RESPONSE)

    def _stream_words(self, remaining_words: int, interval_s: float) -> None:
        if self._transport.is_closing():
            return
        sent_us = b"%08x" % (time.monotonic_ns() // 1_000 % 2**32)
        self._transport.write(_WORD_CHUNK % sent_us.translate(_HEX_TO_LETTERS))
        if remaining_words > 1:
            self._loop.call_later(interval_s, self._stream_words, remaining_words - 1, interval_s)
        else:
            self._transport.write(_LAST_CHUNK)


async def main(port: int) -> None:
    """Serves until the process exits."""
    loop = asyncio.get_running_loop()
    server = await loop.create_server(ModelConnection, "127.0.0.1", port)
    await server.serve_forever()


if __name__ == "__main__":
    asyncio.run(main(int(sys.argv[1])))
