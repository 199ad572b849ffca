"""The client returned by ``tondo.connect()``, which uses a remote control API.

Its methods have the same names and return values as the ``Store`` methods. Only those that handle
tables or projects import Arrow and the definitions.
"""

from __future__ import annotations

import logging
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from pathlib import Path
from tempfile import gettempdir
from time import monotonic, sleep
from typing import TYPE_CHECKING, Any

from tondo.app.access.private_urls import is_secure_url
from tondo.app.access.roles import ALL_PROJECTS
from tondo.app.catalog.run_phases import job_id_for_run
from tondo.app.client.code_uploads import upload_code, upload_model_code
from tondo.app.client.connection import Connection
from tondo.app.client.input_files import prepare_input_files
from tondo.app.client.installation import Installation
from tondo.app.errors import BadInput, NotFound, Unavailable
from tondo.app.installation.current_project import detect_project
from tondo.app.operations.route import ROWS_FIELD
from tondo.app.terminal.progress import progress
from tondo.features.system.progress import ProgressCallback, ignore_progress
from tondo.features.system.project_folders import model_files

if TYPE_CHECKING:
    from tondo.app.audit.results import ChangeFeedPage, WatchedChange
    from tondo.app.catalog.results import ChangeSet
    from tondo.app.operations.declaring import AnyOperation
    from tondo.app.runs.results import FinishedRun
    from tondo.features.definitions.views import FeatureView

_log = logging.getLogger("tondo.connection")
_LONG_POLL_TIMEOUT_S = 30
_POLL_INTERVAL_S = 1.0
_START_TIMEOUT_S = 600.0
_CHECKING_OPERATIONS, _CHECK_TIMEOUT_S = ("promote", "decide_experiment"), 3_600.0
"""These may wait for a run that compares two versions."""
"""Timeout for a training job to start."""


class Remote(Installation):
    """A client for a remote installation. Projects are loaded locally and then uploaded."""

    def __init__(self, url: str, key: str = "", project: str = "") -> None:
        if key and not is_secure_url(url):
            _log.warning("Sending the API key unencrypted to %s. Use https:// if available.", url)
        self._connection = Connection(url.rstrip("/"), key, project or detect_project())

    def __repr__(self) -> str:
        return f"tondo.connect({self._connection.url!r})"

    def _run_operation(self, operation: AnyOperation, **arguments: Any) -> Any:
        method, path, body, query = operation.route.request(**arguments)
        if operation.route.returns_page:
            return self._connection.get_html(path, **query)
        connection = upload_code(self._connection, body)
        if operation.name in _CHECKING_OPERATIONS:
            connection = replace(connection, timeout_s=_CHECK_TIMEOUT_S)
        return connection.ask(method, path, body, **query)

    _start_operation = _run_operation

    def _run_long_operation(
        self,
        operation: AnyOperation,
        title: str,
        *,
        files: Mapping[str, Any] | None = None,
        out: str | Path = "",
        **arguments: Any,
    ) -> Any:
        if out:
            _check_output(operation, out)
        upload_code(self._connection, arguments.get("request"))
        with (
            progress(title, is_timed=operation.name == "derive") as on_progress,
            self._upload_inputs(operation, files or {}) as upload_ids,
        ):
            if upload_ids:
                arguments["request"] = {**arguments["request"], **upload_ids}
            if out and operation.route.has_output_type:
                arguments["request"]["type"] = Path(out).suffix.removeprefix(".").lower()
            _, path, body, _ = operation.route.request(**arguments)
            result = self._connection.work(path, body, Path(out) if out else None, on_progress)
        return {**result, "out": str(out)} if "out" in result else result

    @contextmanager
    def _upload_inputs(
        self, operation: AnyOperation, files: Mapping[str, Any]
    ) -> Iterator[dict[str, Any]]:
        """Uploads files, in-memory tables and project folders, and yields their IDs."""
        with ExitStack() as stack:
            code = {}
            if (folder := files.get("code")) is not None:
                from tondo.app.projects.service.sending import pack_project

                code["code"] = stack.enter_context(pack_project(Path(folder)))
            paths_by_field = stack.enter_context(
                prepare_input_files(operation, {**files, **code}, Path(gettempdir()))
            )
            yield {name: self._upload_paths(name, paths) for name, paths in paths_by_field.items()}

    def _upload_paths(self, field: str, paths: str | list[str]) -> str | list[str]:
        upload = self._connection.upload_rows if field == ROWS_FIELD else self._connection.send
        return upload(Path(paths)) if isinstance(paths, str) else [upload(Path(p)) for p in paths]

    def _upload_model_code(self, resources: Sequence[Any], planned: ChangeSet) -> None:
        upload_model_code(self._connection, resources, planned)

    def _current_project(self) -> str:
        if self._connection.project not in ("", ALL_PROJECTS):
            return self._connection.project
        projects: set[str] = self.ask("GET", "/me")["roles"].keys() - {ALL_PROJECTS}
        return projects.pop() if len(projects) == 1 else ""

    def _applied_views(self) -> Sequence[FeatureView]:
        from tondo.app.catalog.definitions import extract_views
        from tondo.app.catalog.names import project_qualified_views
        from tondo.app.catalog.resources import read_document

        resources = [
            read_document(document, self._connection.url)
            for document in self.ask("GET", "/definitions")
        ]
        return extract_views(resources) + project_qualified_views(resources)

    def _read_with_retry(self, operation: AnyOperation, **arguments: Any) -> Any:
        _, path, _, query = operation.route.request(**arguments)
        return self._connection.get_with_retry(path, **query)

    def watch(self, since: str = "now") -> Iterator[WatchedChange]:
        """Streams changes as they happen, until you stop iterating.

        Args:
            since: ``"now"``, ``"start"``, or the ``token`` of a change to resume after.
        """
        while True:
            page: ChangeFeedPage = self.ask(
                "GET", "/changes", since=since, wait=_LONG_POLL_TIMEOUT_S
            )
            yield from page["changes"]
            since = page["next"]

    # Training

    def _resolve_code(
        self, model: str, request: Mapping[str, Any], project: str | Path | None
    ) -> str:
        folder = self._code_folder_to_upload(model, None if project is None else Path(project))
        if folder is None:
            return ""
        from tondo.app.projects.service.sending import pack_project

        with pack_project(folder) as file:
            return self._connection.send(file)

    def await_training(self, run: str, advance: ProgressCallback = ignore_progress) -> FinishedRun:
        """Waits for a training run to finish and returns it.

        Raises the run's error if it failed, or Unavailable if it does not start within 10 minutes.

        Args:
            run: The run ID.
            advance: A progress callback that takes (step, completed, total).
        """
        deadline = monotonic() + _START_TIMEOUT_S
        while True:
            try:
                return self._to_finished_run(self.follow_run(run, advance))
            except NotFound:  # the run is only recorded once its job has started
                if monotonic() >= deadline:
                    message = f"{run} did not start within {_START_TIMEOUT_S:g} s"
                    hint = f"Check the job log: ray job logs {job_id_for_run(run)}"
                    raise Unavailable(message, hint) from None
            sleep(_POLL_INTERVAL_S)

    def _code_folder_to_upload(self, model: str, project: Path | None) -> Path | None:
        """Returns the project folder to upload, or None to train with the server's code.

        Without ``project``, the current folder is used unless the model was applied on the server.
        """
        if project is not None or not model_files(Path.cwd()):
            return project
        server_path = self.resource("ModelFamily", model)["metadata"]["origin"]
        return None if server_path else Path.cwd()

    def _is_outside_local_project(self, origin: Path) -> bool:
        """Returns whether the applied code is outside the local project folder.

        Always True for a remote client, because ``origin`` is a path on the server.
        """
        return True

    # Shared

    def ask(self, method: str, path: str, body: Any = None, **query: Any) -> Any:
        """Sends a raw request to the control API and returns the decoded JSON response.

        An error response is raised as the corresponding TondoError.

        Args:
            method: The HTTP method.
            path: The route below ``/api/v1``, such as ``"/resources/Deployment"``.
            body: The JSON request body.
            **query: The query parameters.
        """
        return self._connection.ask(method, path, body, **query)


def _check_output(operation: AnyOperation, out: str | Path) -> None:
    """Raises BadInput before minutes of work whose result could not be saved."""
    from tondo.features.offline.outputs import check_output, is_lake_table

    if operation.name == "predict_rows" and is_lake_table(str(out)):
        raise BadInput(
            f"predictions cannot be written to the table {out} through the control API",
            "Write the predictions to a file, such as scores.parquet, or ask an operator to "
            "run this on the platform's machine.",
        )
    if operation.route.has_output_type:
        check_output(Path(out))
    elif not Path(out).absolute().parent.is_dir():
        raise BadInput(f"folder {Path(out).absolute().parent} not found", "Create it first.")
