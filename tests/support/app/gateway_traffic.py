"""Continuous gateway calls with a budgeted key, and a check of what they were charged."""

from __future__ import annotations

import json
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from uuid import uuid4

import httpx

from tests.support.app.installation import assert_eventually
from tests.support.app.traffic import Answer, Reachable, Traffic

SECRET_ENV = {"MOCK_PROVIDER_KEY": "only-the-head-has-this"}
"""For ``tondo llm start``, and for ``tondo up`` on a new cluster."""
CALL_USD = 0.001
"""What a call costs, and also what it reserves: only its ten output tokens have a price."""
CHAT = {"model": "mock", "max_tokens": 10, "messages": [{"role": "user", "content": "Hello"}]}
_KEY_NAME = "drill"
COMPLETION = {
    "id": "c",
    "model": "m",
    "created": 1,
    "choices": [
        {"index": 0, "finish_reason": "stop", "message": {"role": "assistant", "content": "Hi"}}
    ],
    "usage": {"prompt_tokens": 1, "completion_tokens": 10},
}
RunTondo = Callable[..., str]
"""Runs ``tondo`` with these arguments on the current head, and returns its output."""


class MockProvider(ThreadingHTTPServer):
    """A provider that requires its secret. ``calls`` has an entry for each call that it bills."""

    def __init__(self, address: str) -> None:
        super().__init__((address, 0), _Handler)
        self.url = f"http://{address}:{self.server_port}/v1"
        self.calls: list[bytes] = []

    def configure(self, home: Path) -> None:
        """Writes a gateway configuration whose model ``mock`` uses this provider."""
        provider = {"schema": "openai", "base_url": self.url, "private": True}
        config = {
            "providers": {"mock": provider | {"secret": "env:MOCK_PROVIDER_KEY"}},
            "models": {"mock": {"targets": [{"provider": "mock", "model": "m"}]}},
            "prices": {"mock": {"input_usd_per_million": 0, "output_usd_per_million": 100}},
        }
        (home / "llm").mkdir(parents=True, exist_ok=True)
        (home / "llm" / "gateway.yaml").write_text(json.dumps(config))


class _Handler(BaseHTTPRequestHandler):
    server: MockProvider

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["content-length"]))
        if self.headers["authorization"] != f"Bearer {SECRET_ENV['MOCK_PROVIDER_KEY']}":
            self.send_error(401)
            return
        self.server.calls.append(body)
        self.send_response(200)
        self.send_header("content-type", "application/json")
        self.end_headers()
        self.wfile.write(json.dumps(COMPLETION).encode())

    def log_message(self, *_: Any) -> None:
        pass


@contextmanager
def mock_provider(address: str = "127.0.0.1") -> Iterator[MockProvider]:
    """Runs a provider on an address that the replicas can reach."""
    with MockProvider(address) as provider:
        threading.Thread(target=provider.serve_forever, args=(0.05,)).start()
        try:
            yield provider
        finally:
            provider.shutdown()


def start_gateway(tondo: RunTondo, home: Path, provider: MockProvider) -> str:
    """Starts the gateway, and returns a key with a budget. ``tondo`` must have ``SECRET_ENV``."""
    provider.configure(home)
    key = tondo("llm", "keys", "create", _KEY_NAME, "--usd-per-month", "1000").strip()
    tondo("llm", "start")
    return key


class GatewayTraffic(Traffic):
    """Calls the gateway while entered. Retries are up to the platform's client."""

    def __init__(self, platform: Reachable, key: str, pause_s: float = 0.1) -> None:
        super().__init__(platform, (), connections=2, pause_s=pause_s)
        self._key = key

    def check_spending(self, tondo: RunTondo, provider: MockProvider, lost: int = 0) -> None:
        """Asserts, after the last call, that the ledger and the audit log agree with the provider.

        Each of ``lost`` workers that had its power cut may take a second of calls with it.
        """
        answered = sum(answer.status == 200 for answer in self.answers)
        least = answered - lost * len(self._threads) * (1 + 1 / self._pause_s)
        most = len(provider.calls) + lost * len(self._threads)

        def read(*arguments: str) -> Any:
            return json.loads(tondo("llm", *arguments, "-o", "json"))

        def logged_calls() -> int:
            rows = read("spend", "--by", "key")
            return round(sum(row["usd"] for row in rows if row["key"] == _KEY_NAME) / CALL_USD)

        assert_eventually(lambda: least <= logged_calls() <= most, 60, f"{answered} logged calls")
        (account,) = (row for row in read("spend") if row["account"] == f"key {_KEY_NAME}")
        assert least <= round(account["spent"] / CALL_USD) <= most, (account, answered)
        assert round((account["spent"] + account["held"]) / CALL_USD) >= answered, account
        assert {row["whole"] for row in read("audit")} == {True}

    def _run(self, number: int) -> None:
        with self._installation.client() as client:
            while not self._stop.is_set():
                self.answers.append(call_gateway(client, self._key))
                self._stop.wait(self._pause_s)


def call_gateway(client: httpx.Client, key: str, body: dict[str, Any] = CHAT) -> Answer:
    """One call, under a request id of its own."""
    request_id = uuid4().hex
    headers = {"Authorization": f"Bearer {key}", "X-Request-Id": request_id}
    try:
        response = client.post("/llm/v1/chat/completions", json=body, headers=headers)
    except httpx.HTTPError as error:
        return Answer(request_id, 0, 0, f"{type(error).__name__}: {error}")
    return Answer(request_id, response.status_code, 0, response.text[:300])
