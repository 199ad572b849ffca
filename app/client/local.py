"""The local client returned by ``tondo.open()``.

Each method mirrors a CLI command and returns the same data as its ``-o json`` output.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

from tondo.app.client.display import as_result
from tondo.app.client.installation import Installation
from tondo.app.errors import BadInput
from tondo.app.installation.cluster import in_ray_job
from tondo.app.terminal.progress import progress
from tondo.features.system.progress import ProgressCallback, ignore_progress
from tondo.features.values.frozen import ByValue

if TYPE_CHECKING:
    from tondo.app.access.roles import Identity
    from tondo.app.audit.results import WatchedChange
    from tondo.app.catalog.resources import Resource
    from tondo.app.client.feature_arguments import FeatureSelection
    from tondo.app.installation.compose import Platform
    from tondo.app.operations.declaring import AnyOperation
    from tondo.app.runs.results import FinishedRun
    from tondo.app.runs.service.request import RunRequest
    from tondo.features.definitions.views import FeatureView
    from tondo.features.offline.training_set import TrainingSet


class Store(Installation):
    """A client for the features, models and resources of a local installation.

    Tabular input can be an Arrow table, a pandas or Polars DataFrame, a DuckDB relation, a list of
    dicts or a file path. Tabular results are returned as Arrow tables. On failure, methods raise a
    ``TondoError`` with a message and a suggested fix.
    """

    def __init__(self, platform: Platform) -> None:
        self._platform = platform

    def __repr__(self) -> str:
        return f"tondo.open({str(self._platform.home.root)!r})"

    def with_stored_names(self) -> Store:
        """Returns a client that takes stored names instead of project-relative names."""
        from tondo.app.catalog.names import STORED

        return Store(replace(self._platform, project=STORED))

    # The platform

    def up(self) -> None:
        """Starts Ray and the platform's services."""
        from tondo.app.cluster.service.starting import up
        from tondo.app.installation.compose import open_platform

        with progress("up") as on_progress:
            up(self._platform, None, on_progress)
        self._platform = open_platform(None, self._platform.home.root)

    def restart(self) -> None:
        """Restarts the platform's processes without interrupting serving."""
        from tondo.app.cluster.service.starting import restart

        with progress("restart") as on_progress:
            restart(self._platform, on_progress)

    def down(self) -> None:
        """Stops the processes that ``up`` started."""
        from tondo.app.cluster.service.down import down

        with progress("down") as on_progress:
            down(self._platform, on_progress)

    def watch(self, since: str = "now") -> Iterator[WatchedChange]:
        """Streams changes, including failed and rejected attempts, until you stop iterating.

        Args:
            since: ``"now"``, ``"start"``, or the ``token`` of a change to resume after.
        """
        from tondo.app.audit.service.log import follow

        return map(as_result, follow(self._platform, since))

    # Data

    def create_set(
        self,
        rows: Any,
        features: FeatureSelection,
        **options: Any,
    ) -> TrainingSet:
        """Calls ``create_training_set``, and opens the new set for reading.

        Find the set later with ``load_training_set`` or ``sets``.

        Args:
            rows: The spine, as an in-memory table or a file path.
            features: An applied service or views, or references such as ``"view:feature"``.
            **options: Passed to ``create_training_set``.
        """
        from tondo.app.data.service.retrieval import find_set

        return find_set(
            self._platform.home, self.create_training_set(rows, features, **options)["id"]
        )

    # Shared

    def _run_operation(self, operation: AnyOperation, **arguments: Any) -> Any:
        for value in arguments.values():
            if isinstance(value, ByValue) and (name := getattr(value, "name", "")):
                raise BadInput(f"expected a name, not a {type(value).__name__}", f"Pass {name!r}.")
        if operation.route.method != "GET":  # or a store would create it, with the umask's mode
            self._platform.home.make()
        return operation.call(self._platform, self._identity, **arguments)

    def _start_operation(self, operation: AnyOperation, **arguments: Any) -> Any:
        from tondo.app.operations.worker import start_operation

        platform, caller = self._platform, self._identity
        return start_operation(
            platform, caller, operation, **operation.named(platform, caller, **arguments)
        )

    def _run_long_operation(
        self,
        operation: AnyOperation,
        title: str,
        *,
        files: Mapping[str, Any] | None = None,
        out: str | Path = "",
        **arguments: Any,
    ) -> Any:
        from tondo.app.client.input_files import prepare_input_files

        home = self._platform.home.root
        with (
            prepare_input_files(operation, files or {}, home) as paths,
            progress(title, is_timed=operation.name == "derive") as on_progress,
        ):
            if paths:
                arguments["request"] = {**arguments["request"], **paths}
            if operation.writes_file:
                arguments["out"] = str(out)
            return self._run_operation(operation, advance=on_progress, **arguments)

    def _resolve_code(
        self, model: str, request: Mapping[str, Any], project: str | Path | None
    ) -> str:
        from tondo.app.runs.service.training import resolve_project

        if "definitions" in request:
            return str(project)
        run_request = self._build_run_request(model, request, project)
        return str(resolve_project(self._platform, run_request).project or "")

    def _current_project(self) -> str:
        from tondo.app.catalog.names import STORED

        return "" if self._platform.project == STORED else self._platform.project

    def _direct_access(self, action: str) -> tuple[Platform, Identity]:
        return self._platform, self._identity

    def _is_job_driver(self) -> bool:
        return in_ray_job()

    def await_training(self, run: str, advance: ProgressCallback = ignore_progress) -> FinishedRun:
        """Waits for a training run to finish and returns it. Raises its error if it failed.

        Args:
            run: The run ID.
            advance: A progress callback that takes (step, completed, total).
        """
        from tondo.app.runs.service.training import follow

        follow(self._platform, run, advance)
        return self._to_finished_run(self.run(run))

    def _why_here(
        self, model: str, request: Mapping[str, Any], project: str | Path | None = None
    ) -> str:
        """Returns the reason to train in this process, or "" to start a Ray job."""
        from tondo.app.runs.service.training import local_training_reason

        if request.get("search", {}).get("resume"):
            return ""  # a resumed search runs the way it was started
        return local_training_reason(
            self._platform, self._build_run_request(model, request, project)
        )

    def _train_in_process(
        self,
        model: str,
        request: Mapping[str, Any],
        project: str | Path | None = None,
        advance: ProgressCallback = ignore_progress,
    ) -> FinishedRun:
        """Trains in this process. ``request`` is the ``POST /runs`` body without ``family``."""
        from tondo.app.runs.service.request import load_run_request
        from tondo.app.runs.service.training import run_in_process
        from tondo.app.runs.service.training_quota import check_training_quota

        if "definitions" in request:  # the operation checks and stores them
            run = self.start_training(model, {**request, "inJob": True}, project)
            run_request = load_run_request(self._platform.home.training / run)
        else:
            with self._audit_failure("", model, "train"):
                run_request = self._build_run_request(model, request, project)
                check_training_quota(self._platform, run_request.family, run_request.run_id)
        run_in_process(self._platform, run_request, advance)
        return self._to_finished_run(self.run(run_request.run_id))

    def _build_run_request(
        self, model: str, request: Mapping[str, Any], project: str | Path | None
    ) -> RunRequest:
        from tondo.app.operations.declaring import validate_body
        from tondo.app.runs.operations import Training, build_run_request

        body = validate_body(Training, {**request, "family": model})
        project_dir = None if project is None else Path(project)
        return build_run_request(self._platform, body, model, project_dir)

    def _encode_resources(self, resources: list[Resource]) -> list[Resource]:
        return resources  # preserves file paths for error messages and training runs

    def _audit_failure(
        self, kind: str, name: str, action: str, summary: str = ""
    ) -> AbstractContextManager[None]:
        from tondo.app.installation.audit_log.record import audit_failures

        return audit_failures(self._platform, kind, name, action, summary)

    def _applied_views(self) -> Sequence[FeatureView]:
        return self._platform.all_view_versions()

    @contextmanager
    def _scratch_directory(self) -> Iterator[Path]:
        from tondo.app.client.input_files import scratch_directory

        with scratch_directory(self._platform.home.root) as folder:
            yield folder

    @property
    def _identity(self) -> Identity:
        from tondo.app.operations.declaring import local_identity

        return local_identity(self._platform.project)
