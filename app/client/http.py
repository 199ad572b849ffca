"""The transport of ``tondo.connect()``, which calls a control API.

Projects are loaded here and then uploaded. Only calls with tables or projects import Arrow and the
definitions.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory, gettempdir
from time import monotonic, sleep
from typing import TYPE_CHECKING, Any

from tondo.app.access.roles import ALL_PROJECTS
from tondo.app.catalog.run_phases import job_id_for_run
from tondo.app.client.code_uploads import upload_code, upload_model_code
from tondo.app.client.connection import Connection, retrying
from tondo.app.client.input_files import prepare_input_files
from tondo.app.client.transport import PlatformCommand, Transport, as_documents
from tondo.app.errors import BadInput, NotFound, Unavailable, Usage
from tondo.app.operations.route import ROWS_FIELD, Route
from tondo.features.system.project_folders import model_files

if TYPE_CHECKING:
    from tondo.app.access.roles import Identity
    from tondo.app.catalog.resources import Resource
    from tondo.app.catalog.results import ChangeSet, ResourceDocument
    from tondo.app.client.declarations import Declaration
    from tondo.app.governance.audit import ChangeFeedPage, WatchedChange
    from tondo.app.installation.compose import Platform
    from tondo.app.models.runs import RunDetails, RunMethods
    from tondo.app.operations.declaring import AnyOperation
    from tondo.features.definitions.views import FeatureView
    from tondo.features.system.progress import ProgressCallback

_LONG_POLL_TIMEOUT_S = 30
_POLL_INTERVAL_S = 1.0
_START_TIMEOUT_S = 600.0
"""Timeout for a training job to start."""
_CHECKING_OPERATIONS, _CHECK_TIMEOUT_S = ("promote", "decide_experiment"), 3_600.0
"""These may wait for a run that compares two versions."""


class HttpTransport(Transport):
    """Access to a platform through its control API, with the rights of a key."""

    is_local = False

    def __init__(self, connection: Connection) -> None:
        self.connection = connection

    def __repr__(self) -> str:
        return f"tondo.connect({self.connection.url!r})"

    def run(self, operation: Declaration | AnyOperation, arguments: Mapping[str, Any]) -> Any:
        method, path, body, query = operation.route.request(**arguments)
        if operation.route.returns_page:
            return self.connection.get_html(path, **query)
        connection = upload_code(self.connection, body)
        if operation.name in _CHECKING_OPERATIONS:
            connection = replace(connection, timeout_s=_CHECK_TIMEOUT_S)
        return connection.ask(method, path, body, **query)

    def run_long(
        self,
        operation: Declaration,
        arguments: Mapping[str, Any],
        files: Mapping[str, Any],
        advance: ProgressCallback,
    ) -> Any:
        route, out = operation.route, arguments.get("out", "")
        if out:
            _check_output(operation, out)
        _, path, body, _ = route.request(**arguments)
        upload_code(self.connection, body)
        with self._upload_inputs(route, files) as fields:
            if out and route.has_output_type:
                fields["type"] = Path(out).suffix.removeprefix(".").lower()
            body = {**body, **fields} if fields else body
            result = self.connection.work(path, body, Path(out) if out else None, advance)
        return {**result, "out": str(out)} if "out" in result else result

    @contextmanager
    def _upload_inputs(self, route: Route, files: Mapping[str, Any]) -> Iterator[dict[str, Any]]:
        """Uploads files, in-memory tables and project folders, and yields their IDs."""
        with ExitStack() as stack:
            code = {}
            if (folder := files.get("code")) is not None:
                from tondo.app.projects.apply import pack_project

                code["code"] = stack.enter_context(pack_project(Path(folder)))
            paths_by_field = stack.enter_context(
                prepare_input_files(route, {**files, **code}, Path(gettempdir()))
            )
            yield {name: self._upload_paths(name, paths) for name, paths in paths_by_field.items()}

    def _upload_paths(self, field: str, paths: str | list[str]) -> str | list[str]:
        upload = self.connection.upload_rows if field == ROWS_FIELD else self.connection.send
        return upload(Path(paths)) if isinstance(paths, str) else [upload(Path(p)) for p in paths]

    def start(self, operation: AnyOperation, **arguments: Any) -> Any:
        return self.run(operation, arguments)

    def retrying[R](self, read: Callable[[], R]) -> R:
        return retrying(read)

    def watch(self, since: str) -> Iterator[WatchedChange]:
        while True:
            page: ChangeFeedPage = self.connection.ask(
                "GET", "/changes", since=since, wait=_LONG_POLL_TIMEOUT_S
            )
            yield from page["changes"]
            since = page["next"]

    def current_project(self) -> str:
        if self.connection.project not in ("", ALL_PROJECTS):
            return self.connection.project
        projects: set[str] = self.connection.ask("GET", "/me")["roles"].keys() - {ALL_PROJECTS}
        return projects.pop() if len(projects) == 1 else ""

    def with_stored_names(self) -> HttpTransport:
        return HttpTransport(replace(self.connection, project=ALL_PROJECTS))

    def applied_views(self) -> Sequence[FeatureView]:
        from tondo.app.catalog.definitions import extract_views
        from tondo.app.catalog.names import project_qualified_views
        from tondo.app.catalog.resources import read_document

        resources = [
            read_document(document, self.connection.url)
            for document in self.connection.ask("GET", "/definitions")
        ]
        return extract_views(resources) + project_qualified_views(resources)

    def encode_resources(self, resources: list[Resource]) -> list[ResourceDocument]:
        return as_documents(resources)

    def upload_model_code(self, resources: Sequence[Any], planned: ChangeSet) -> None:
        upload_model_code(self.connection, resources, planned)

    @contextmanager
    def scratch_directory(self) -> Iterator[Path]:
        with TemporaryDirectory() as folder:
            yield Path(folder)

    def direct_access(self, action: str) -> tuple[Platform, Identity]:
        raise Usage(
            f"cannot {action} over a remote connection: it needs the platform's storage",
            "Use tondo.open() in a job: ray job submit --working-dir . -- python script.py",
        )

    def operate(self, command: PlatformCommand) -> None:
        raise Usage(
            f"{command}() is not available over a remote connection",
            f"Run this on the platform's machine: tondo {command}",
        )

    def training_code(
        self, store: RunMethods, model: str, request: Mapping[str, Any], project: str | Path | None
    ) -> str:
        if project is None:
            if not model_files(Path.cwd()) or not self._sends_working_directory(store, model):
                return ""
            project = Path.cwd()
        from tondo.app.projects.apply import pack_project

        with pack_project(Path(project)) as file:
            return self.connection.send(file)

    def _sends_working_directory(self, store: RunMethods, model: str) -> bool:
        """Whether its code is trained, which it is unless the model was applied on the server."""
        return not store.resource("ModelFamily", model)["metadata"]["origin"]

    def local_training_reason(
        self, model: str, request: Mapping[str, Any], project: str | Path | None
    ) -> str:
        return ""

    def training_platform(self) -> Platform:
        message = "the data is remote, so the model cannot be trained in this process"
        raise Usage(message, "Remove the local option to train on the platform.")

    def wait_for_run(self, store: RunMethods, run: str, advance: ProgressCallback) -> RunDetails:
        deadline = monotonic() + _START_TIMEOUT_S
        while True:
            try:
                return store.follow_run(run, advance)
            except NotFound:  # the run is only recorded once its job has started
                if monotonic() >= deadline:
                    message = f"{run} did not start within {_START_TIMEOUT_S:g} s"
                    hint = f"Check the job log: ray job logs {job_id_for_run(run)}"
                    raise Unavailable(message, hint) from None
            sleep(_POLL_INTERVAL_S)


def _check_output(operation: Declaration, out: str | Path) -> None:
    """Raises BadInput before minutes of work whose result could not be saved."""
    from tondo.features.offline.outputs import check_output

    if operation.route.has_output_type:
        check_output(Path(out))
    elif not Path(out).absolute().parent.is_dir():
        raise BadInput(f"folder {Path(out).absolute().parent} not found", "Create it first.")
