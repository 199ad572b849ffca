"""What comes to a platform from outside: steady requests, every answer kept, and events."""

from __future__ import annotations

import itertools
import threading
from collections import Counter
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import Any, Protocol
from uuid import uuid4

import httpx

from tests.support.app.installation import assert_eventually, wait_until
from tests.support.app.shop import EVENTS_PATH, FAMILY, Body, order


class Reachable(Protocol):
    """A platform that answers on one machine or several."""

    def client(self) -> httpx.Client:
        """A connection with the operator's key."""
        ...


@dataclass(frozen=True, slots=True)
class Answer:
    """What became of one request; ``status`` is 0 if there was no answer at all."""

    request_id: str
    status: int
    version: int
    told: str = ""


class Traffic:
    """Asks from ``connections`` threads, each ``pause_s`` after its last answer, while entered."""

    def __init__(
        self,
        installation: Reachable,
        bodies: Sequence[Body],
        connections: int = 4,
        pause_s: float = 0.02,
        model: str = FAMILY,
    ) -> None:
        self._installation, self._model = installation, model
        self._bodies = bodies
        self._pause_s = pause_s
        self._stop = threading.Event()
        self.answers: list[Answer] = []
        self._threads = [threading.Thread(target=self._run, args=(n,)) for n in range(connections)]

    def __enter__(self) -> Traffic:
        """Begins to ask."""
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        """Ends after the requests in flight."""
        self._stop.set()
        for thread in self._threads:
            thread.join()
        # After a timeout the test never checks for failed requests, and a retry would hide them.
        if kind is not None and not issubclass(kind, AssertionError | KeyboardInterrupt):
            assert self.failures == {}

    def goes_on(self, more: int = 100, seconds: float = 120) -> None:
        """Waits for so many more answers."""
        enough = len(self.answers) + more
        wait_until(lambda: len(self.answers) >= enough, seconds, f"{more} more answers")

    def answered_by(self, version: int, in_a_row: int = 20, seconds: float = 180) -> None:
        """Waits until a version alone has answered for a while."""

        def alone() -> bool:
            last = self.answers[-in_a_row:]
            return len(last) == in_a_row and {answer.version for answer in last} == {version}

        assert_eventually(alone, seconds, f"{in_a_row} answers in a row by version {version}")

    @property
    def failures(self) -> dict[str, int]:
        """What the failed requests were told, counted."""
        return dict(Counter(f"{a.status} {a.told}" for a in self.answers if a.status != 200))

    @property
    def versions(self) -> set[int]:
        """The versions that answered."""
        return {answer.version for answer in self.answers if answer.status == 200}

    def _run(self, number: int) -> None:
        bodies = itertools.islice(itertools.cycle(self._bodies), number, None)
        with self._installation.client() as client:
            while not self._stop.is_set():
                self.answers.append(ask(client, next(bodies), self._model))
                self._stop.wait(self._pause_s)


def ask(client: httpx.Client, body: Body, model: str = FAMILY) -> Answer:
    """One prediction, under a request id of its own."""
    request_id = uuid4().hex
    try:
        answer = client.post(
            f"/v1/models/{model}/predict",
            **{"content" if isinstance(body, bytes) else "json": body},
            headers={"X-Request-Id": request_id},
        )
    except httpx.HTTPError as error:
        return Answer(request_id, 0, 0, f"{type(error).__name__}: {error}")
    if answer.status_code != 200:
        return Answer(request_id, answer.status_code, 0, answer.text[:300])
    data = answer.json()
    assert data["request_id"] == request_id
    assert data["items"] if "items" in data else 0.0 < data["predictions"][0] < 1.0
    return Answer(request_id, 200, data["model"]["version"])


class Pushing:
    """Sends one event after another from a few threads while entered, each only once.

    Each thread pauses for ``pause_s`` after an answer. ``make`` returns the event with a number,
    whose first field is its id. By default it is an order of the customer ``key``.
    """

    def __init__(
        self,
        platform: Reachable,
        key: str,
        pause_s: float = 0,
        path: str = EVENTS_PATH,
        make: Callable[[str, int], dict[str, Any]] = order,
    ) -> None:
        self._platform, self._key, self._pause_s = platform, key, pause_s
        self._path, self._make = path, make
        self._numbers, self._stop = itertools.count(), threading.Event()
        self._threads = ThreadPoolExecutor(4)
        self.statuses: dict[str, int] = {}

    def __enter__(self) -> Pushing:
        """Begins."""
        self._running = [self._threads.submit(self._run) for _ in range(4)]
        return self

    def __exit__(self, *_: object) -> None:
        """Ends after the requests in flight."""
        self._stop.set()
        self._threads.shutdown()
        for thread in self._running:
            thread.result()

    def goes_on(self, seconds: float = 180) -> None:
        """Waits for some more acknowledgements."""
        enough = len(self.acknowledged) + 100
        wait_until(lambda: len(self.acknowledged) >= enough, seconds, "events are acknowledged")

    @property
    def acknowledged(self) -> set[str]:
        """The ids of events that stand."""
        return {name for name, status in self.statuses.copy().items() if status == 200}

    def _run(self) -> None:
        with self._platform.client() as client:
            while not self._stop.is_set():
                event = self._make(self._key, next(self._numbers))
                try:
                    status = client.post(self._path, json=event).status_code
                except httpx.HTTPError:
                    status = 0
                self.statuses[next(iter(event.values()))] = status
                self._stop.wait(self._pause_s)
