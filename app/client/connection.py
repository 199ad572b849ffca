"""An HTTP client for a remote control API, with file transfers and long-running operations."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from itertools import takewhile
from pathlib import Path
from time import monotonic, sleep
from typing import TYPE_CHECKING, Any

from tondo.app.access.json_requests import tls_hint
from tondo.app.access.kept_connections import shared_client
from tondo.app.access.private_urls import is_loopback_url
from tondo.app.access.roles import PROJECT_HEADER
from tondo.app.errors import BadInput, NotFound, Unavailable
from tondo.app.installation.http import error_from_response
from tondo.features.system.extras import is_client_package
from tondo.features.system.files import atomic_write, is_partition
from tondo.features.system.progress import ProgressCallback
from tondo.serving.errors import Unauthorized

if TYPE_CHECKING:
    import httpx

_REQUEST_TIMEOUT_S = 120.0
_PART = 16 * 1024 * 1024
"""The upload chunk size in bytes. The API accepts up to twice this size."""
_POLL_TIMEOUT_S = 1
"""The long-poll timeout, which is also the interval between progress updates."""
_RESTART_TIMEOUT_S, _RETRY_DELAY_S = 60.0, 1.0
_CONNECTION_HINT = "Check the URL and API key, and make sure that the platform is running."


@dataclass(frozen=True, slots=True)
class Connection:
    """A connection to a control API. If ``key`` is empty, ``tondo login`` credentials are used.

    Names are resolved relative to ``project``. ``timeout_s`` overrides the wait for a response.
    """

    url: str
    key: str = field(default="", repr=False)
    project: str = ""
    timeout_s: float | None = None

    def ask(self, method: str, path: str, body: Any = None, **query: Any) -> Any:
        """Sends a request and returns the decoded JSON response.

        An error response is raised as the corresponding TondoError.
        """
        with self._stream_request(method, path, query, body) as response:
            response.read()
            return self._parse_json(response)

    def get_html(self, path: str, **query: Any) -> str:
        """Fetches the HTML page at ``path``."""
        with self._stream_request("GET", path, query) as response:
            response.read()
            return response.text if response.status_code == 200 else str(self._parse_json(response))

    def work(self, path: str, body: Any, out: Path | None, advance: ProgressCallback) -> Any:
        """Starts a long-running operation, waits for it, and returns its result.

        Downloads the output file to ``out``. Raises the operation's error if it fails, and cancels
        the operation on KeyboardInterrupt.
        """
        work_id = self.ask("POST", path, body)["work"]
        poll = partial(self.ask, "GET", f"/work/{work_id}", wait=_POLL_TIMEOUT_S)
        try:
            while not (state := retrying(poll))["ended"]:
                if state["progress"]:
                    advance(*state["progress"])
        except KeyboardInterrupt:
            self.ask("DELETE", f"/work/{work_id}")
            raise
        if out is not None:
            self._download(work_id, out)
        return state["result"]

    def send(self, file: Path) -> str:
        """Uploads a file in chunks and returns its ID. Raises NotFound if the file is missing."""
        if not file.is_file():
            raise NotFound(f"file {file} not found", "Pass the path of a file on this machine.")
        with file.open("rb") as source:
            return self.send_chunks(file.name, iter(lambda: source.read(_PART), b""))

    def send_chunks(self, name: str, chunks: Iterator[bytes]) -> str:
        """Uploads a file with one request per chunk, and returns its ID."""
        first_chunk = next(chunks, b"")
        file_id: str = self._send_bytes("POST", "/files", first_chunk, name=name)["file"]
        offset = len(first_chunk)
        for chunk in chunks:
            self._send_bytes("PATCH", f"/files/{file_id}", chunk, at=offset)
            offset += len(chunk)
        return file_id

    def upload_rows(self, path: Path) -> str:
        """Uploads a data file or folder and returns its ID.

        Hive-style ``key=value`` directories are preserved, because they define partition columns.
        """
        path = path.absolute()
        partition_depth = len([*takewhile(is_partition, path.parents)])
        if not (path.is_dir() or partition_depth):
            return self.send(path)
        from tondo.features.reading.files import list_data_files

        files = list_data_files([path])
        # The server rejects names such as "sales/..", which define no partition columns anyway.
        root = (
            Path("rows")
            if path.name in ("", "..")
            else path.relative_to(path.parents[partition_depth])
        )
        folder_id: str = self.ask("POST", "/folders", root=root.as_posix())["file"]
        for file in files:
            name = (root / file.path.relative_to(path)).as_posix()
            with file.path.open("rb") as source:
                for offset in range(0, max(file.path.stat().st_size, 1), _PART):
                    self._send_bytes(
                        "PATCH", f"/folders/{folder_id}", source.read(_PART), path=name, at=offset
                    )
        return folder_id

    def _send_bytes(self, method: str, path: str, content: bytes, /, **query: Any) -> Any:
        with self._stream_request(method, path, query, content=content) as response:
            response.read()
            return self._parse_json(response)

    def _download(self, file_id: str, output_path: Path) -> None:
        """Atomically downloads an operation's output file."""
        with (
            atomic_write(
                output_path, output_path.with_name(f".{output_path.name}.part"), private=True
            ) as temporary_path,
            self._stream_request("GET", f"/files/{file_id}", {}) as response,
            temporary_path.open("wb") as target,
        ):
            for chunk in response.iter_bytes():
                target.write(chunk)

    def _parse_json(self, response: httpx.Response) -> Any:
        if "json" not in response.headers.get("content-type", ""):
            location = response.headers.get("location") or "another page"
            raise Unavailable(
                f"{self.url} is not a control API: it redirects to {location}", _CONNECTION_HINT
            )
        return response.json()

    @contextmanager
    def _stream_request(
        self,
        method: str,
        path: str,
        query: dict[str, Any],
        body: Any = None,
        content: bytes | None = None,
    ) -> Iterator[httpx.Response]:
        """Sends a request and yields the streaming response."""
        import httpx

        key = self.key.strip() or _login_token(self.url)  # a secret's file often ends in a newline
        if not key.isprintable():  # httpx would show the key in its error
            raise BadInput("the API key contains a control character", "Pass only the key.")
        headers = {"Authorization": f"Bearer {key}", PROJECT_HEADER: self.project}
        if body is not None:  # httpx would refuse NaN, which a local client accepts
            content = json.dumps(body, ensure_ascii=False, separators=(",", ":")).encode(
                errors="backslashreplace"
            )
            headers["Content-Type"] = "application/json"
        try:
            # A proxy must never see the key of a loopback request.
            client = shared_client(uses_proxies=not is_loopback_url(self.url))
            with client.stream(
                method,
                f"{self.url}/api/v1{path}",
                params=query,
                headers=headers,
                timeout=httpx.Timeout(
                    _REQUEST_TIMEOUT_S, read=self.timeout_s or _REQUEST_TIMEOUT_S
                ),
                content=content,
            ) as response:
                if response.status_code >= 400:
                    response.read()
                    raise error_from_response(response)
                yield response
        except (httpx.HTTPError, httpx.InvalidURL, UnicodeError) as error:
            message = f"{self.url} is not responding: {error or type(error).__name__}"
            raise Unavailable(message, tls_hint(error) or _CONNECTION_HINT) from error


def retrying[R](read: Callable[[], R]) -> R:
    """Repeats a read while the API restarts. Raises Unavailable after one minute."""
    deadline = monotonic() + _RESTART_TIMEOUT_S
    while True:
        try:
            return read()
        except Unavailable:
            if monotonic() >= deadline:
                raise
            sleep(_RETRY_DELAY_S)


def _login_token(url: str) -> str:
    if is_client_package():  # it has no `tondo login`
        raise Unauthorized(f"an API key is required for {url}", "Use tondo.connect(url, key).")
    from tondo.app.access.login import bearer

    return bearer(url)
