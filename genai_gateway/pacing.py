"""Keeps a burst of new requests from delaying the words of open streams."""

from __future__ import annotations

import asyncio
from collections import deque

# Starting a request takes as long as relaying about 30 words. With this ratio, new requests get at
# least a fifth of the time, however many streams are open.
_STREAMS_PER_START = 128


class StartPacer:
    """Starts only a few requests per turn of the event loop, in order, while streams are open.

    Otherwise a turn would start every waiting request before it relays the next word.
    """

    def __init__(self) -> None:
        self.open_streams = 0
        self._waiting: deque[asyncio.Future[None]] = deque()

    async def wait_for_turn(self) -> None:
        """Returns when a request may start."""
        if not self.open_streams and not self._waiting:
            return
        loop = asyncio.get_running_loop()
        if not self._waiting:
            loop.call_soon(self._start_next)
        self._waiting.append(turn := loop.create_future())
        await turn

    def _start_next(self) -> None:
        for _ in range(min(len(self._waiting), 1 + self.open_streams // _STREAMS_PER_START)):
            if not (turn := self._waiting.popleft()).cancelled():
                turn.set_result(None)
        if self._waiting:
            asyncio.get_running_loop().call_soon(self._start_next)
