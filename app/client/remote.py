"""``tondo.connect()``: an installation elsewhere, through its control API.

Methods are named after those of ``Store``, and return the same data.
"""

from __future__ import annotations

import logging
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from tempfile import gettempdir
from time import monotonic, sleep
from typing import TYPE_CHECKING, Any

from tondo.app.access.private_urls import is_private
from tondo.app.catalog.definitions import views_in
from tondo.app.catalog.names import lent_views
from tondo.app.catalog.resources import read_document
from tondo.app.client.arrow_tables import files_in
from tondo.app.client.connection import Connection
from tondo.app.client.installation import Installation
from tondo.app.errors import BadInput, NotFound, Unavailable
from tondo.app.installation.current_project import project_here
from tondo.app.models.service.batch_predictions import is_lake_table
from tondo.app.operations.declaring import ROWS, AnyOperation, Page
from tondo.app.projects.service.loading.paths import model_files
from tondo.app.projects.service.sending import packed
from tondo.app.runs.service.request import job_of
from tondo.app.terminal.progress import progress
from tondo.features.offline.outputs import check_output
from tondo.features.system.progress import Advance, no_progress

if TYPE_CHECKING:
    from tondo.app.audit.results import ChangeFeedPage, WatchedChange
    from tondo.app.runs.results import FinishedRun
    from tondo.features.definitions.views import FeatureView

_log = logging.getLogger("tondo.connection")
_WAIT_S = 30
_POLL_S = 1.0
_BEGINS_S = 600.0
"""How long the job of a training may take to start."""


class Remote(Installation):
    """An installation elsewhere. Projects are loaded here, and only their data is sent."""

    def __init__(self, url: str, key: str = "") -> None:
        if key and not is_private(url):
            _log.warning("%s gets the API key unencrypted. Use https:// if there is one.", url)
        self._connection = Connection(url.rstrip("/"), key, project_here())

    def __repr__(self) -> str:
        return f"tondo.connect({self._connection.url!r})"

    def _do(self, operation: AnyOperation, **arguments: Any) -> Any:
        method, path, body, query = operation.request(**arguments)
        if operation.signature.return_annotation is Page:
            return self._connection.page(path, **query)
        return self.ask(method, path, body, **query)

    _begin = _do

    def _work(
        self,
        operation: AnyOperation,
        title: str,
        *,
        files: Mapping[str, Any] | None = None,
        out: str | Path = "",
        **arguments: Any,
    ) -> Any:
        if operation.name == "predict_rows" and is_lake_table(str(out)):
            raise BadInput(
                f"predictions cannot be written to the table {out} through the control API",
                "Write them to a file, such as scores.parquet, or ask an operator to run this on "
                "the platform's machine.",
            )
        has_type = "type" in operation.fields
        if out and has_type:
            check_output(Path(out))  # before minutes of work
        elif out and not Path(out).absolute().parent.is_dir():
            raise BadInput(f"there is no folder {Path(out).absolute().parent}", "Create it first.")
        with progress(title) as advance, self._sent(operation, files or {}) as ids:
            if ids:
                arguments["request"] = {**arguments["request"], **ids}
            if out and has_type:
                arguments["request"]["type"] = Path(out).suffix.removeprefix(".").lower()
            _, path, body, _ = operation.request(**arguments)
            result = self._connection.work(path, body, Path(out) if out else None, advance)
        return {**result, "out": str(out)} if "out" in result else result

    @contextmanager
    def _sent(self, operation: AnyOperation, files: Mapping[str, Any]) -> Iterator[dict[str, Any]]:
        """Sends files, tables in memory and the folders of projects; yields their ids there."""
        with ExitStack() as stack:
            folder = files.get("code")
            code = {} if folder is None else {"code": stack.enter_context(packed(Path(folder)))}
            places = stack.enter_context(files_in(operation, {**files, **code}, Path(gettempdir())))
            yield {name: self._send(name, paths) for name, paths in places.items()}

    def _send(self, field: str, paths: str | list[str]) -> str | list[str]:
        send = self._connection.send_rows if field == ROWS else self._connection.send
        return send(Path(paths)) if isinstance(paths, str) else [send(Path(p)) for p in paths]

    def _known_views(self) -> Sequence[FeatureView]:
        known = [
            read_document(each, self._connection.url) for each in self.ask("GET", "/definitions")
        ]
        return views_in(known) + lent_views(known)

    def _look(self, operation: AnyOperation, **arguments: Any) -> Any:
        _, path, _, query = operation.request(**arguments)
        return self._connection.look(path, **query)

    def watch(self, since: str = "now") -> Iterator[WatchedChange]:
        """Gives each change after a token as soon as it happens; does not end."""
        while True:
            news: ChangeFeedPage = self.ask("GET", "/changes", since=since, wait=_WAIT_S)
            yield from news["changes"]
            since = news["next"]

    # Training

    def _code(self, model: str, request: Mapping[str, Any], project: str | Path | None) -> str:
        folder = self._code_to_send(model, None if project is None else Path(project))
        if folder is None:
            return ""
        with packed(folder) as file:
            return self._connection.send(file)

    def await_training(self, run: str, advance: Advance = no_progress) -> FinishedRun:
        """Waits for a run that was started, and returns it. Raises the reason if it failed.

        Raises Unavailable if the run is not on record for too long.
        """
        latest = monotonic() + _BEGINS_S
        while True:
            try:
                return self._ended(self.follow_run(run, advance))
            except NotFound:  # the run is on record once its job has started
                if monotonic() >= latest:
                    what = f"{run} did not begin within {_BEGINS_S:g} s"
                    hint = f"Read its log with Ray's client: ray job logs {job_of(run)}"
                    raise Unavailable(what, hint) from None
            sleep(_POLL_S)

    def _code_to_send(self, model: str, project: Path | None) -> Path | None:
        """The project folder to train with, or None to train with the code that is there.

        Without a ``project``, the current folder is sent if the model was not applied there.
        """
        if project is not None or not model_files(Path.cwd()):
            return project
        is_there = self.resource("ModelFamily", model)["metadata"]["origin"]
        return None if is_there else Path.cwd()

    def _is_other_code(self, origin: Path) -> bool:
        """Always: on another machine, even the same path is another file."""
        return True

    # Shared

    def ask(self, method: str, path: str, body: Any = None, **query: Any) -> Any:
        """Sends a request to a route of the control API, and returns its answer.

        Raises a problem response as the error that it stands for.
        """
        return self._connection.ask(method, path, body, **query)
