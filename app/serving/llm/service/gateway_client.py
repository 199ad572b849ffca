"""The HTTP client that evaluations and batch jobs use to call the gateway."""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Any

import orjson

from tondo.app.errors import BadInput, Unavailable
from tondo.app.installation.current_user import reader_header
from tondo.app.installation.stores.installation import Installation
from tondo.genai_gateway.clock import Clock, SystemClock
from tondo.genai_gateway.errors import GatewayError, UpstreamFailed

if TYPE_CHECKING:
    import httpx

_TIMEOUT_S = 150.0
_MAX_ATTEMPTS = 6
_MAX_RETRY_DELAY_S = 60.0
_RETRY_STATUSES = frozenset({429, 503})
_FATAL_STATUSES = frozenset({401, 403, 404})


class LlmClient:
    """Sends chat and embedding requests to the gateway, retrying when rate limited.

    The same keys, budgets and guardrails apply as for other clients, and requests are recorded.
    """

    def __init__(self, url: str, key: str, clock: Clock | None = None) -> None:
        import httpx

        self._clock = clock or SystemClock()
        headers = {"content-type": "application/json", **reader_header()}
        if key:
            headers["authorization"] = f"Bearer {key}"
        self._http = httpx.AsyncClient(
            base_url=url, headers=headers, timeout=_TIMEOUT_S, trust_env=False
        )

    async def __aenter__(self) -> LlmClient:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._http.aclose()

    async def ask(self, body: Mapping[str, Any]) -> str:
        """Sends a chat completion request and returns the response text.

        Raises GatewayError if only this request fails, BadInput if all others would fail too (a
        wrong key, an unknown model or prompt), and Unavailable if the gateway is not running.
        """
        text, _ = await self.complete(body)
        return text

    async def complete(self, body: Mapping[str, Any]) -> tuple[str, str]:
        """Like ``ask``, but returns the text with its finish reason."""
        return await self._post("chat/completions", body, _extract_completion)

    async def embed(self, model: str, texts: Sequence[str]) -> list[list[float]]:
        """Returns an embedding for each string. Raises the same errors as ``ask``."""
        return await self._post("embeddings", {"model": model, "input": texts}, _extract_embeddings)

    async def _post[T](self, path: str, body: Mapping[str, Any], extract: Callable[[Any], T]) -> T:
        import httpx

        # Serialize values that JSON does not support, such as decimals, as strings.
        content = orjson.dumps(dict(body), default=str)
        for retries_left in reversed(range(_MAX_ATTEMPTS)):
            try:
                response = await self._http.post(f"/llm/v1/{path}", content=content)
            except httpx.ConnectError as error:
                raise Unavailable(
                    f"the gateway is not reachable: {type(error).__name__}",
                    "Run `tondo llm start`.",
                ) from None
            except httpx.HTTPError as error:
                raise UpstreamFailed(f"the request failed: {type(error).__name__}") from None
            wait_s = _retry_delay_s(response)
            if (
                response.status_code not in _RETRY_STATUSES
                or wait_s > _MAX_RETRY_DELAY_S
                or not retries_left
            ):
                break
            await self._clock.wait(wait_s)
        return _parse_response(response, extract)


def gateway_url_and_key(platform: Installation) -> tuple[str, str]:
    """Returns the gateway URL and operator key. Raises Unavailable if the platform is down."""
    cluster = platform.cluster()
    if cluster is None:
        raise Unavailable(
            f"the platform at {platform.home.root} is down", "Run `tondo up` and `tondo llm start`."
        )
    path = platform.home.operator_key
    return cluster.http, path.read_text().strip() if path.exists() else ""


def _extract_completion(response: Any) -> tuple[str, str]:
    choice = response["choices"][0]
    return str(choice["message"]["content"] or ""), str(choice.get("finish_reason") or "")


def _extract_embeddings(response: Any) -> list[list[float]]:
    return [row["embedding"] for row in response["data"]]


def _parse_response[T](response: httpx.Response, extract: Callable[[Any], T]) -> T:
    try:
        data = response.json()
        if response.status_code == 200:
            return extract(data)
        message = str(data["error"]["message"])
    except ValueError, KeyError, TypeError, IndexError:
        message = f"the gateway returned HTTP {response.status_code} without valid JSON"
    if response.status_code in _FATAL_STATUSES:
        raise BadInput(message, "See `tondo llm routes` and `tondo llm prompts list`.")
    if response.status_code < 500:
        raise GatewayError(message)
    raise UpstreamFailed(message)


def _retry_delay_s(response: httpx.Response) -> float:
    """Returns Retry-After in seconds, or infinity if it is absent (the budget is exhausted)."""
    try:
        return float(response.headers["retry-after"])
    except KeyError, ValueError:
        return math.inf
