"""Sends predictions, events and gateway calls without a break, and keeps its own records."""

from __future__ import annotations

import threading
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from random import Random
from typing import Any

import httpx

from tests.support.app.installation import Installation, assert_eventually
from tests.support.app.soak.project import CUSTOMERS, Row, new_event

PATIENCE_S = 600


class Clients:
    """``customers`` are those who still shop, and ``orders`` the acknowledged events."""

    def __init__(self, platform: Installation, gateway_key: str) -> None:
        self._platform, self._gateway_key = platform, gateway_key
        self.customers = CUSTOMERS
        self.orders: list[Row] = []
        self.versions = Counter[int]()
        self.degraded = Counter[str]()
        self.results: dict[str, Counter[int | str]] = defaultdict(Counter)

    @contextmanager
    def sending(self) -> Iterator[None]:
        stop = threading.Event()

        def repeat(send: Callable[..., None], pause_s: float, key: str | None = None) -> None:
            random = Random(send.__name__)
            with self._platform.client(key) as client:
                while not stop.wait(pause_s):
                    send(client, random)

        senders = (self._predict, 0.1), (self._order, 1), (self._chat, 1, self._gateway_key)
        with ThreadPoolExecutor(len(senders)) as threads:
            futures = [threads.submit(repeat, *sender) for sender in senders]
            try:
                yield
            finally:
                stop.set()
                for future in futures:
                    future.result()

    def failed_share(self, route: str) -> float:
        return 1 - self.results[route][200] / self.results[route].total()

    def _predict(self, client: httpx.Client, random: Random) -> None:
        order = new_event(random, self.customers)
        customer = order["customer_id"]
        body = {"entities": {"customer_id": customer}, "request": {"cents": order["cents"]}}
        if response := self._post(client, "/v1/models/returns/predict", body):
            self.versions[response["model"]["version"]] += 1
            self.degraded.update(map(" ".join, response["degradation"]["features"].items()))

    def _order(self, client: httpx.Client, random: Random) -> None:
        """Repeats a batch until it is acknowledged, as the manual tells producers to."""
        body = {"events": [new_event(random, self.customers) for _ in range(10)]}
        path = "/v1/sources/orders/events"
        assert_eventually(lambda: self._post(client, path, body), PATIENCE_S, "events are accepted")
        self.orders += body["events"]

    def _chat(self, client: httpx.Client, random: Random) -> None:
        text = f"I am person{random.randrange(10**6)}@example.com"
        body = {"model": "echo", "messages": [{"role": "user", "content": text}]}
        if response := self._post(client, "/llm/v1/chat/completions", body):
            assert response["choices"][0]["message"]["content"].endswith(text)

    def _post(self, client: httpx.Client, path: str, body: object) -> Any:
        results = self.results[path.rpartition("/")[2]]
        try:
            response = client.post(path, json=body)
        except httpx.TransportError as error:
            results[type(error).__name__] += 1
            return None
        results[response.status_code] += 1
        return response.json() if response.is_success else None
