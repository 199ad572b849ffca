"""The Python API for training runs."""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Callable, Mapping
from contextlib import suppress
from importlib import import_module
from pathlib import Path
from tempfile import TemporaryDirectory
from time import sleep
from typing import TYPE_CHECKING, Any

from tondo.app.catalog.run_phases import ACTIVE_PHASES, CANCELLED, FAILED
from tondo.app.client.arguments import (
    DurationLike,
    family_name,
    format_duration_arg,
    is_model,
    stringify_values,
)
from tondo.app.client.display import Listing, as_result
from tondo.app.client.lazy_operations import lazy_operations
from tondo.app.client.objects import ObjectClient
from tondo.app.client.summarized import as_run
from tondo.app.errors import AppError, TondoError, Usage
from tondo.app.installation.cluster import in_ray_job
from tondo.app.installation.current_project import detect_project
from tondo.app.installation.jobs.files import deserialize_error
from tondo.app.terminal.progress import progress
from tondo.features.findings import Finding
from tondo.features.findings.reporting import report_findings
from tondo.features.system.progress import ProgressCallback, ignore_progress
from tondo.features.system.project_folders import model_files

if TYPE_CHECKING:
    from tondo.app.catalog.results import ResourceDocument
    from tondo.app.runs import operations
    from tondo.app.runs.results import FinishedRun, ListedRun, ResultOnlyKeys, RunDetails, RunState
    from tondo.training.canvas import CanvasModel
else:
    operations = lazy_operations("tondo.app.runs.operations")

_POLL_INTERVAL_S = 0.5


class RunMethods(ObjectClient):
    """Training run methods shared by ``Store`` and ``Remote``."""

    def train(
        self,
        model: str | CanvasModel,
        *,
        project: str | Path | None = None,
        promote: bool = False,
        local: bool | None = None,
        why: str = "",
        sample: str = "",
        **settings: Any,
    ) -> FinishedRun:
        """Trains a model and registers a new version. Raises the run's error on failure.

        Args:
            model: A family's name, or a model object, which is trained as a draft: on the features
                that it contains, which need not be applied.
            project: The project directory. Defaults to the applied code.
            promote: Make the version champion if it passes its gates.
            local: True trains in this process, False as a Ray job. The default depends on data
                size.
            why: The reason, for the audit log.
            sample: Train on a sample, such as ``1%``, without registering a version.
            settings: Training parameters, such as ``max_depth=4``.
        """
        request = {
            "promote": promote,
            "why": why,
            "sample": sample,
            "settings": stringify_values(settings),
        }
        return self._train_and_wait(model, request, project, local)

    def tune(
        self,
        model: str | CanvasModel,
        *,
        trials: int = 50,
        method: str = "tpe",
        asha: bool = False,
        max_time: DurationLike | None = None,
        max_cost: float | None = None,
        resume: bool = False,
        project: str | Path | None = None,
        promote: bool = False,
        local: bool | None = None,
        why: str = "",
        **ranges: Any,
    ) -> FinishedRun:
        """Tunes a model's hyperparameters, then trains and registers the best model.

        See ``train`` for ``project``, ``promote``, ``local`` and ``why``.

        Args:
            model: A family's name, or a model object.
            trials: The number of trials.
            method: ``tpe``, ``random`` or ``pbt``.
            asha: Stop unpromising trials early.
            max_time: A time limit, such as ``2h``.
            max_cost: A cost limit, based on the prices in the settings.
            resume: Resume the last search with its original options.
            ranges: The search space, such as ``max_depth="2..8"``. Defaults to the model's ranges.
        """
        search_options = {"trials": trials, "method": method, "asha": asha, "resume": resume}
        search_options |= {"maxTime": format_duration_arg(max_time), "maxCost": max_cost}
        request = {
            "promote": promote,
            "why": why,
            "settings": stringify_values(ranges),
            "search": search_options,
        }
        return self._train_and_wait(model, request, project, local)

    def start_training(
        self, model: str, request: Mapping[str, Any], project: str | Path | None = None
    ) -> str:
        """Starts a training run as a Ray job and returns its ID.

        Args:
            model: The model family.
            request: The remaining fields of ``POST /runs``.
            project: The project directory. Defaults to the platform's code, or else the current
                directory.
        """
        body = {**request, "family": model}
        with self._audit_failure("", model, "train"):
            if code := self._resolve_code(model, request, project):
                body["code"] = code
        return self._run_operation(operations.train, request=body)["run"]

    @abstractmethod
    def await_training(self, run: str, advance: ProgressCallback = ignore_progress) -> FinishedRun:
        """Waits for a run to finish and returns it. Raises the run's error on failure."""

    @abstractmethod
    def _resolve_code(
        self, model: str, request: Mapping[str, Any], project: str | Path | None
    ) -> str:
        """Returns a local project path or an upload ID, or "" to use the platform's code."""

    def _is_job_driver(self) -> bool:
        """Whether this process is a Ray job with direct access to the platform."""
        return False

    def _train_in_process(
        self,
        model: str,
        request: Mapping[str, Any],
        project: str | Path | None = None,
        advance: ProgressCallback = ignore_progress,
    ) -> FinishedRun:
        """Trains in this process. ``request`` contains the remaining ``POST /runs`` fields."""
        message = "the data is remote, so the model cannot be trained in this process"
        raise Usage(message, "Remove the local option to train on the platform.")

    def _why_here(
        self, model: str, request: Mapping[str, Any], project: str | Path | None = None
    ) -> str:
        """Returns the reason to train in this process, or "" to use a Ray job."""
        return ""

    def _warn_if_code_differs(self, model: str, project: str | Path | None) -> None:
        """Warns if training will use the applied code instead of the current directory's code."""

        if project is not None or in_ray_job() or not model_files(Path.cwd()):
            return
        try:
            family = self.resource("ModelFamily", model)
        except TondoError:  # the family is not applied, or training will report this error
            return
        origin, owner = family["metadata"]["origin"], family["metadata"]["project"]
        if (
            origin
            and owner == detect_project(Path.cwd())
            and self._is_outside_local_project(Path(origin))
        ):
            report_findings(
                [
                    Finding(
                        "unapplied-features",
                        f"training uses the applied code ({origin}), not the code in this folder",
                        "To use this folder, add: --project .",
                        subject=model,
                    )
                ]
            )

    @abstractmethod
    def resource(self, kind: str, name: str) -> ResourceDocument:
        """Returns a resource with its status and history."""

    def _is_outside_local_project(self, origin: Path) -> bool:
        """Returns whether the applied model file exists outside the current directory."""
        return origin.exists() and not origin.resolve().is_relative_to(Path.cwd().resolve())

    def _train_and_wait(
        self,
        model: Any,
        request: Mapping[str, Any],
        project: str | Path | None,
        is_local: bool | None,
    ) -> FinishedRun:
        if is_model(model):
            return self._train_draft(model, request, project, is_local)
        self._warn_if_code_differs(model, project)
        if is_local is None:
            is_local = bool(self._why_here(model, request, project))
        with progress(f"train {model}") as on_progress:
            return self._run_to_completion(
                model,
                request,
                project,
                on_progress,
                is_local=is_local,
                on_interrupt=self.cancel_run,
            )

    def _train_draft(
        self,
        model: CanvasModel,
        request: Mapping[str, Any],
        project: str | Path | None,
        is_local: bool | None,
    ) -> FinishedRun:
        """Trains a model object as the project that ``write_project`` would write for it."""
        from tondo.app.projects.service.writing import project_files, write_files
        from tondo.features.definitions.mistakes.drafts import draft_warnings

        if project is not None:
            raise Usage("project= does not apply to a model object", "Remove project=.")
        if request.get("search", {}).get("resume"):  # the interrupted run has the drafts
            return self._train_and_wait(model.family, request, None, is_local)
        loaded = self._load_objects([model])
        definitions = filter(None, (each.definition for each in loaded.resources))
        report_findings([*loaded.warnings, *draft_warnings(definitions)])
        request = {**request, "definitions": self._encode_resources(loaded.resources)}
        with TemporaryDirectory() as folder:
            write_files(Path(folder), project_files(loaded.project, [model], deployments=False))
            return self._train_and_wait(model.family, request, folder, is_local)

    def _run_to_completion(
        self,
        model: str,
        request: Mapping[str, Any],
        project: str | Path | None,
        on_progress: ProgressCallback,
        *,
        is_local: bool,
        on_interrupt: Callable[[str], object],
    ) -> FinishedRun:
        """Trains in-process or as a Ray job, and waits for the result.

        If Ctrl-C interrupts the wait for a job, ``on_interrupt`` is called with the run ID.
        """
        if is_local:
            return self._train_in_process(model, request, project, on_progress)
        run_id = self.start_training(model, request, project)
        try:
            return self.await_training(run_id, on_progress)
        except KeyboardInterrupt:
            on_interrupt(run_id)
            raise

    def _to_finished_run(self, run: RunDetails) -> FinishedRun:
        """Merges a run with its result. Raises the run's error if it failed."""

        if error := run.get("error"):
            with suppress(ImportError):  # the client package has only the basic error classes
                import_module("tondo.app.runs.operations")
            raise deserialize_error(error["type"], error["what"], error["hint"])
        if run["phase"] in (CANCELLED, FAILED):
            raise AppError(run["message"], f"Run: tondo why Run/{run['run']}")
        empty_result: ResultOnlyKeys = {}
        finished_run: FinishedRun = {**run, **run.get("result", empty_result)}
        return as_run(finished_run, self)

    def runs(self, family: str | CanvasModel = "", limit: int = 100) -> Listing[ListedRun]:
        """Lists training runs, newest first."""
        return Listing(
            self._run_operation(operations.list_runs, family=family_name(family), limit=limit)
        )

    def run(self, name: str) -> RunDetails:
        """Returns a run's details. ``name`` is its ID, an ID suffix or its model version."""
        return as_run(self._run_operation(operations.show_run, run=name), self)

    def follow_run(self, name: str, advance: ProgressCallback = ignore_progress) -> RunDetails:
        """Waits for a run to finish, reporting progress to ``advance``. Returns its details."""

        while (run := self._read_with_retry(operations.show_run, run=name))[
            "phase"
        ] in ACTIVE_PHASES:
            if run["progress"]:
                advance(*run["progress"])
            sleep(_POLL_INTERVAL_S)
        return as_run(run, self)

    def cancel_run(self, name: str) -> ListedRun | RunState:
        """Cancels a training run. No model version is registered."""
        return as_result(self._run_operation(operations.cancel, run=name))
