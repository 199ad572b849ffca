"""Messages of AWS's binary event streams, as Amazon Bedrock sends them."""

from __future__ import annotations

import struct
from collections.abc import Mapping
from zlib import crc32

from tests.support.genai_gateway.gateway_world import Wire


def frame(headers: Mapping[str, str], payload: bytes) -> bytes:
    """A message of AWS's event streams."""
    head = b"".join(
        struct.pack(f">B{len(name)}sBH{len(value)}s", len(name), name, 7, len(value), value)
        for name, value in ((n.encode(), v.encode()) for n, v in headers.items())
    )
    prelude = struct.pack(">II", 16 + len(head) + len(payload), len(head))
    message = prelude + struct.pack(">I", crc32(prelude)) + head + payload
    return message + struct.pack(">I", crc32(message))


async def send_frames(wire: Wire, frames: list[bytes]) -> None:
    """Sends frames in pieces that do not end where they do."""
    await wire.head(kind="application/vnd.amazon.eventstream")
    data = b"".join(frames)
    for n in range(0, len(data), 100):
        await wire.chunk(data[n : n + 100])
    await wire.chunk(b"")
