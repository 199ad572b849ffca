"""A client that sends at a fixed rate, whatever the platform does, and keeps its own count."""

from __future__ import annotations

import itertools
import threading
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from http.client import HTTPConnection, HTTPException
from typing import NamedTuple

import orjson

from tests.support.app.installation import Installation
from tests.support.app.shop import FAMILY, Body

RATE = 20
"""Requests per second."""
TIMEOUT_S = 5.0


class Outcome(NamedTuple):
    """How a request ended, and when: its status, or the name of an error."""

    result: int | str
    at: float


class SteadyClient:
    """Each request has its own connection and is never retried."""

    def __init__(self, platform: Installation, bodies: Sequence[Body]) -> None:
        self._port = platform.port("TONDO_HTTP_PORT")
        self._headers = {"Authorization": f"Bearer {platform.key}"}
        self._bodies = itertools.cycle([orjson.dumps(body) for body in bodies])
        self.outcomes: list[Outcome] = []

    @contextmanager
    def sending(self) -> Iterator[None]:
        """Sends during the block, and then waits for the requests in flight."""
        stop = threading.Event()

        def schedule() -> None:
            times = itertools.count(time.monotonic(), 1 / RATE)
            while not stop.wait(next(times) - time.monotonic()):
                threads.submit(self._send, next(self._bodies))

        with ThreadPoolExecutor(int(2 * RATE * TIMEOUT_S)) as threads:
            scheduler = threads.submit(schedule)
            try:
                yield
            finally:
                stop.set()
                scheduler.result()

    def is_served(self) -> bool:
        """Whether everything has been answered for longer than a request may take."""
        latest = self.outcomes[-int(RATE * (TIMEOUT_S + 1)) :]
        return len(latest) > RATE * TIMEOUT_S and all(each.result == 200 for each in latest)

    def _send(self, body: bytes) -> None:
        result: int | str
        with closing(HTTPConnection("127.0.0.1", self._port, timeout=TIMEOUT_S)) as connection:
            try:
                connection.request("POST", f"/v1/models/{FAMILY}/predict", body, self._headers)
                response = connection.getresponse()
                response.read()
                result = response.status
            except (OSError, HTTPException) as error:
                result = type(error).__name__
        self.outcomes.append(Outcome(result, time.monotonic()))
