"""Requests to the control API of an installation elsewhere, with files and work that takes long."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from itertools import takewhile
from pathlib import Path
from time import monotonic, sleep
from typing import TYPE_CHECKING, Any

from tondo.app.access.roles import PROJECT_HEADER
from tondo.app.errors import NotFound, Unavailable
from tondo.app.installation.http import problem
from tondo.features.reading.files import data_files, is_partition
from tondo.features.system.files import atomic_write
from tondo.features.system.progress import Advance

if TYPE_CHECKING:
    import httpx

_SECONDS = 120.0
_PART = 16 * 1024 * 1024
"""The bytes of a file in one request; the API accepts twice as many."""
_WAIT_S = 1
"""How long a request waits for the end of work; then the progress is shown."""
_RESTARTS_S, _PAUSE_S = 60.0, 1.0
_CHECK = "Check the address and the key, and whether the platform is up."


@dataclass(frozen=True, slots=True)
class Connection:
    """The address of a control API, and the key for it; without one, that of ``tondo login``.

    Names are meant as in a ``project``.
    """

    url: str
    key: str = ""
    project: str = ""

    def ask(self, method: str, path: str, body: Any = None, **query: Any) -> Any:
        """Sends a request to a route, and returns its answer.

        Raises a problem response as the error that it stands for.
        """
        with self._asked(method, path, query, json=body) as answer:
            answer.read()
            return self._data(answer)

    def page(self, path: str, **query: Any) -> str:
        """The page at a route."""
        with self._asked("GET", path, query) as answer:
            answer.read()
            return answer.text if answer.status_code == 200 else str(self._data(answer))

    def look(self, path: str, **query: Any) -> Any:
        """Asks for the state of something that goes on while the API restarts.

        Raises Unavailable if that takes more than a minute.
        """
        latest = monotonic() + _RESTARTS_S
        while True:
            try:
                return self.ask("GET", path, **query)
            except Unavailable:
                if monotonic() >= latest:
                    raise
                sleep(_PAUSE_S)

    def work(self, path: str, body: Any, out: Path | None, advance: Advance) -> Any:
        """Begins work, waits for its end, and returns its result; ``out`` gets its file.

        Raises the error of the work. Ends it if this process is interrupted.
        """
        id = self.ask("POST", path, body)["work"]
        try:
            while not (state := self.look(f"/work/{id}", wait=_WAIT_S))["ended"]:
                if state["progress"]:
                    advance(*state["progress"])
        except KeyboardInterrupt:
            self.ask("DELETE", f"/work/{id}")
            raise
        if out is not None:
            self._fetch(id, out)
        return state["result"]

    def send(self, file: Path) -> str:
        """Sends a file in parts; returns its id there. Raises NotFound if there is none."""
        if not file.is_file():
            raise NotFound(f"there is no file {file}", "Tables and folders cannot be sent.")
        with file.open("rb") as source:
            first = source.read(_PART)
            id: str = self._send("POST", "/files", first, name=file.name)["file"]
            while part := source.read(_PART):
                self._send("PATCH", f"/files/{id}", part, at=source.tell() - len(part))
        return id

    def send_rows(self, path: Path) -> str:
        """Sends a data file or a folder of them; returns its id there.

        The ``key=value`` folders in and above it are sent too, because they are columns.
        """
        path = path.absolute()
        depth = len([*takewhile(is_partition, path.parents)])
        if not (path.is_dir() or depth):
            return self.send(path)
        files = data_files([path])
        # "sales/.." is a name that the platform would refuse, and has no columns.
        root = Path("rows") if path.name in ("", "..") else path.relative_to(path.parents[depth])
        id: str = self.ask("POST", "/folders", root=root.as_posix())["file"]
        for file in files:
            name = (root / file.path.relative_to(path)).as_posix()
            with file.path.open("rb") as source:
                for at in range(0, max(file.path.stat().st_size, 1), _PART):
                    self._send("PATCH", f"/folders/{id}", source.read(_PART), path=name, at=at)
        return id

    def _send(self, method: str, path: str, content: bytes, /, **query: Any) -> Any:
        with self._asked(method, path, query, content=content) as answer:
            answer.read()
            return self._data(answer)

    def _fetch(self, id: str, out: Path) -> None:
        """Writes a file that work has made, whole or not at all."""
        with (
            atomic_write(out, out.with_name(f".{out.name}.part")) as temporary,
            self._asked("GET", f"/files/{id}", {}) as answer,
            temporary.open("wb") as target,
        ):
            for piece in answer.iter_bytes():
                target.write(piece)

    def _data(self, answer: httpx.Response) -> Any:
        if "json" not in answer.headers.get("content-type", ""):
            place = answer.headers.get("location") or "another page"
            raise Unavailable(f"{self.url} is not a control API: it redirects to {place}", _CHECK)
        return answer.json()

    @contextmanager
    def _asked(
        self, method: str, path: str, query: dict[str, Any], **body: Any
    ) -> Iterator[httpx.Response]:
        """The answer to a request, whose body has not been read yet."""
        import httpx

        from tondo.app.access.json_requests import authorities
        from tondo.app.access.login import bearer
        from tondo.app.access.private_urls import is_on_loopback

        key = self.key or bearer(self.url)
        try:
            with httpx.stream(
                method,
                f"{self.url}/api/v1{path}",
                params=query,
                headers={"Authorization": f"Bearer {key}", PROJECT_HEADER: self.project},
                timeout=_SECONDS,
                trust_env=not is_on_loopback(self.url),  # the key is nothing for a proxy there
                verify=authorities(),
                **body,
            ) as answer:
                if answer.status_code >= 400:
                    answer.read()
                    raise problem(answer)
                yield answer
        except (httpx.HTTPError, httpx.InvalidURL, UnicodeError) as error:
            what = f"{self.url} does not answer: {error or type(error).__name__}"
            raise Unavailable(what, _CHECK) from error
