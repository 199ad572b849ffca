"""A follower's requests to its platform. Every response is verified before it is used."""

from __future__ import annotations

import secrets
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import httpx
import msgpack
import orjson

from tondo.app.access.json_requests import default_ssl_context, tls_hint
from tondo.app.access.private_urls import is_loopback_url
from tondo.app.errors import BadInput, Conflict, NotFound, TondoError, Unavailable
from tondo.app.models.registry import MAX_BUNDLE_BYTES
from tondo.app.serving.followers import (
    NONCE_HEADER,
    SIGNATURE_HEADER,
    CheckSigner,
    FollowerState,
    LogReceipt,
    request_digest,
    verify_body,
    verify_frames,
)
from tondo.features.online.copying.changes import CopyState, Frame
from tondo.serving.errors import Forbidden, Unauthorized
from tondo.serving.reads import ReadCounts
from tondo.serving.refusals import RejectedRequest

_HEARTBEAT_TIMEOUT = httpx.Timeout(10, connect=3)
_TRANSFER_TIMEOUT = httpx.Timeout(60, connect=3)
_ERRORS_BY_STATUS: Mapping[int, type[TondoError]] = {
    400: BadInput,
    401: Unauthorized,
    403: Forbidden,
    404: NotFound,
    409: Conflict,
}
_URL_HINT = "Check the network, and that the URL is that of a running platform."


class PlatformConnection:
    """Talks to whichever of ``urls`` last accepted a heartbeat. Threads may share it."""

    def __init__(
        self, urls: Sequence[str], key: str, follower_id: str, check_signer: CheckSigner
    ) -> None:
        self._path, self._check_signer = f"/api/v1/following/{follower_id}", check_signer
        self._clients = {
            url: httpx.Client(
                headers={"Authorization": f"Bearer {key}"} if key else {},
                timeout=_TRANSFER_TIMEOUT,
                trust_env=not is_loopback_url(url),  # never proxy a loopback request's key
                verify=default_ssl_context() if url.startswith("https:") else True,
            )
            for url in (url.rstrip("/") for url in urls)
        }
        self.url = next(iter(self._clients))

    def heartbeat(self, report: Mapping[str, Any]) -> FollowerState:
        """Sends a report to the first platform that accepts it, and returns its response.

        If none does, raises the error that says the most: a refusal rather than an outage.
        """
        errors = []
        for url in dict.fromkeys((self.url, *self._clients)):
            try:
                state: FollowerState = self._call(
                    "POST", "/heartbeats", url, json=report, timeout=_HEARTBEAT_TIMEOUT
                )
            except TondoError as error:
                errors.append(error)
            else:
                self.url = url
                return state
        raise min(errors, key=lambda error: isinstance(error, Unavailable))

    def download_package(self, digest: str, file: Path) -> None:
        """Downloads a package's signed file, which the caller must verify."""
        with self._request("GET", f"/packages/{digest}") as (response, _), file.open("wb") as out:
            for chunk in response.iter_bytes():
                out.write(chunk)
                if out.tell() > MAX_BUNDLE_BYTES:
                    raise BadInput(f"package {digest[:12]} is too large")

    def features(self, view: str, since: CopyState | None) -> Iterator[Frame]:
        """Yields what a copy lacks. The frames are verified only when the iteration ends."""
        body = {"view": view, "since": since and since.data()}
        with self._request("POST", "/features", json=body) as (response, asked):
            yield from verify_frames(response.iter_bytes(), asked, self._check_signer)

    def upload_predictions(self, table: str, digest: str, batches: list[bytes]) -> LogReceipt:
        """Returns once the lake has the batches."""
        receipt: LogReceipt = self._call(
            "PUT", f"/predictions/{table}/{digest}", content=msgpack.packb(batches)
        )
        return receipt

    def report_refusals(self, refusals: Mapping[RejectedRequest, int]) -> None:
        """Returns once the audit log has the rejected requests."""
        requests = [
            {"actor": r.actor, "path": r.path, "what": r.what, "reason": r.reason, "count": count}
            for r, count in refusals.items()
        ]
        self._call("POST", "/refusals", json={"requests": requests}, timeout=_HEARTBEAT_TIMEOUT)

    def report_lookups(self, counts: ReadCounts) -> None:
        """Returns once the audit log has the feature lookups."""
        lookups = [
            {"actor": r.actor, "subject": r.subject, "views": r.views, "hour": hour, "count": count}
            for (r, hour), count in counts.items()
        ]
        self._call("POST", "/lookups", json={"lookups": lookups}, timeout=_HEARTBEAT_TIMEOUT)

    def _call(self, method: str, path: str, url: str = "", **options: Any) -> Any:
        with self._request(method, path, url, **options) as (response, asked):
            body = response.read()
        verify_body(response.headers.get(SIGNATURE_HEADER, ""), asked, body, self._check_signer)
        return orjson.loads(body)

    @contextmanager
    def _request(
        self, method: str, path: str, url: str = "", **options: Any
    ) -> Iterator[tuple[httpx.Response, bytes]]:
        url, nonce = url or self.url, secrets.token_hex(16)
        path, headers = self._path + path, {NONCE_HEADER: nonce}
        try:
            with self._clients[url].stream(
                method, url + path, headers=headers, **options
            ) as response:
                if response.status_code != 200:
                    response.read()
                    raise _response_error(url, response)
                yield response, request_digest(nonce, path, response.request.content)
        except (httpx.HTTPError, httpx.InvalidURL) as error:
            reason = str(error) or type(error).__name__
            hint = tls_hint(error) or _URL_HINT
            raise Unavailable(f"{url} is not responding: {reason}", hint) from None


def _response_error(url: str, response: httpx.Response) -> TondoError:
    try:
        problem = response.json()
        message, hint = str(problem["detail"]), str(problem.get("hint", ""))
    except ValueError, LookupError, TypeError:
        return Unavailable(f"{url} responded with status {response.status_code}", _URL_HINT)
    if response.status_code == 401:
        hint = "Set TONDO_API_KEY to a key from: tondo keys create NAME --only follow/DEPLOYMENT"
    return _ERRORS_BY_STATUS.get(response.status_code, Unavailable)(f"{url}: {message}", hint)
