"""Sends HTTP requests to the running platform, authenticated as the operator."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Any
from urllib.parse import quote

from tondo.app.errors import AppError, BadInput, Conflict, NotFound, TondoError, Unavailable
from tondo.app.version import current_commit
from tondo.serving.errors import ServerError

if TYPE_CHECKING:
    import httpx

    from tondo.app.installation.stores.installation import Installation

_TIMEOUT_S = 30.0
_JSON_HEADERS = {"Content-Type": "application/json"}
_ERRORS_BY_STATUS: Mapping[int, type[TondoError]] = {
    400: BadInput,
    404: NotFound,
    409: Conflict,
    422: BadInput,
}


def instance_header(home: str) -> tuple[str, str]:
    """Returns the header that a local command sends, and that the control API repeats if it agrees.

    They differ between an upgrade and its restart, and if the port belongs to another home.
    """
    return "x-tondo-instance", f"{current_commit()} {quote(home)}"


@contextmanager
def open_client(platform: Installation) -> Iterator[httpx.Client]:
    """Opens an HTTP client for the running platform, authenticated with the operator key.

    Raises Unavailable if the platform is not running.
    """
    import httpx

    url, headers = _locate_service(platform)
    # Requests for a tier with dedicated replicas are redirected to another path.
    with httpx.Client(
        base_url=url, timeout=_TIMEOUT_S, headers=headers, follow_redirects=True, trust_env=False
    ) as client:
        yield client


def _locate_service(platform: Installation) -> tuple[str, dict[str, str]]:
    """Returns the running platform's URL, and the header with the operator key."""
    cluster = platform.cluster()
    if cluster is None:
        raise Unavailable(
            f"the platform at {platform.home.root} is not running", "Start it with: tondo up"
        )
    headers = {}
    with suppress(OSError):
        headers["Authorization"] = f"Bearer {platform.home.operator_key.read_text().strip()}"
    return cluster.http, headers


def post_to_service(platform: Installation, path: str, body: Any) -> Any:
    """Posts JSON to the service and returns the decoded response; raises on an error status.

    Raises Unavailable if the service is not responding.
    """
    import httpx

    from tondo.app.access.kept_connections import shared_client
    from tondo.app.installation.current_user import reader_header

    url, headers = _locate_service(platform)
    try:
        # ``post`` would spend a quarter of its time merging in defaults, of which none is needed.
        request = httpx.Request(
            "POST",
            url + path,
            content=json.dumps(body).encode(),  # httpx would refuse NaN
            headers=headers | _JSON_HEADERS | reader_header(),
            extensions={"timeout": httpx.Timeout(_TIMEOUT_S).as_dict()},
        )
        response = shared_client(uses_proxies=False).send(request, follow_redirects=True)
    except httpx.HTTPError as error:
        raise Unavailable(f"{url} is not responding: {error}", "Run: tondo status") from error
    if response.status_code >= 400:
        raise error_from_response(response)
    return response.json()


def error_from_response(response: Any) -> TondoError:
    """Converts an HTTP error response to the matching TondoError."""
    try:
        problem = response.json()
        message = str(problem.get("detail") or problem.get("title"))
        hint = str(problem.get("hint", ""))
    except ValueError, AttributeError:
        message, hint = f"HTTP {response.status_code}: {response.text[:200]}", ""
    error_type = _ERRORS_BY_STATUS.get(response.status_code, AppError)
    if response.status_code == 500:
        return ServerError(message, hint or "Run: tondo status")
    if response.status_code in (429, 502, 503, 504):
        error_type, hint = (
            Unavailable,
            hint or "Try again. If the error persists, run tondo status.",
        )
    return error_type(message, hint)
