"""The Python API for training runs."""

from __future__ import annotations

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
    format_version_arg,
    is_model,
    stringify_values,
)
from tondo.app.client.calls import Client
from tondo.app.client.display import to_frame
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
    import pandas as pd

    from tondo.app.models.runs.results import FinishedRun, ResultOnlyKeys, RunDetails
    from tondo.training.canvas import CanvasModel

_POLL_INTERVAL_S = 0.5


class RunMethods(Client):
    """Training run methods of ``Store``."""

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
        search = {"trials": trials, "method": method, "asha": asha, "resume": resume}
        search |= {"max_time": max_time, "max_cost": max_cost}
        request = {
            "promote": promote,
            "why": why,
            "settings": stringify_values(ranges),
            "search": self._fields("Search", search),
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
        with self._transport.audit_failure("", model, "train"):
            if code := self._transport.training_code(self, model, request, project):
                body["code"] = code
        return self._start_run(body)["run"]

    def await_training(self, run: str, advance: ProgressCallback = ignore_progress) -> FinishedRun:
        """Waits for a training run to finish and returns it. Raises its error if it failed.

        Args:
            run: The run ID.
            advance: A progress callback that takes (step, completed, total).
        """
        return self._to_finished_run(self._transport.wait_for_run(self, run, advance))

    def _warn_if_code_differs(self, model: str, project: str | Path | None) -> None:
        """Warns if training will use the applied code instead of the current directory's code."""

        if project is not None or in_ray_job() or not model_files(Path.cwd()):
            return
        try:
            family = self.resource("ModelFamily", model)
        except TondoError:  # the family is not applied, or training will report this error
            return
        origin, owner = family["metadata"]["origin"], family["metadata"]["project"]
        # Over HTTP, the origin is a path on the server.
        is_elsewhere = not self._transport.is_local or (
            Path(origin).exists()
            and not Path(origin).resolve().is_relative_to(Path.cwd().resolve())
        )
        if origin and owner == detect_project(Path.cwd()) and is_elsewhere:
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
            is_local = bool(self._transport.local_training_reason(model, request, project))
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
        from tondo.app.projects.apply import project_files
        from tondo.features.definitions.mistakes.drafts import draft_warnings
        from tondo.training.writing.folder import write_files

        if project is not None:
            raise Usage("project= does not apply to a model object", "Remove project=.")
        if request.get("search", {}).get("resume"):  # the interrupted run has the drafts
            return self._train_and_wait(model.family, request, None, is_local)
        loaded = self._load_objects([model])
        definitions = filter(None, (each.definition for each in loaded.resources))
        report_findings([*loaded.warnings, *draft_warnings(definitions)])
        request = {**request, "definitions": self._transport.encode_resources(loaded.resources)}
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
            platform = self._transport.training_platform()
            from tondo.app.models.runs.service.training import run_accepted

            run_id = self.start_training(model, {**request, "inJob": True}, project)
            run_accepted(platform, run_id, on_progress)
            return self._to_finished_run(self.run(run_id))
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
                import_module("tondo.app.models.runs.operations")
            raise deserialize_error(error["type"], error["what"], error["hint"])
        if run["phase"] in (CANCELLED, FAILED):
            raise AppError(run["message"], f"Run: tondo why Run/{run['run']}")
        empty_result: ResultOnlyKeys = {}
        finished_run: FinishedRun = {**run, **run.get("result", empty_result)}
        return as_run(finished_run, self)

    def run(self, name: str) -> RunDetails:
        """Returns a run's details. ``name`` is its ID, an ID suffix or its model version."""
        return as_run(self._show_run(name), self)

    def curves(self, run: str | Mapping[str, Any]) -> pd.DataFrame:
        """Returns what a run's trainer and steps logged, with a row for each round or epoch.

        Args:
            run: A result of ``train``, a run ID or a version.
        """
        by_step: dict[float, dict[str, float | None]] = {}
        for name, points in self._run_details(run).get("curves", {}).items():
            for step, value in points:
                by_step.setdefault(step, {})[name] = value
        steps = sorted(by_step)
        frame = to_frame(by_step[step] for step in steps).astype(float)
        return frame.set_axis(steps).rename_axis("step")

    def compare_curves(self, *runs: str | Mapping[str, Any], out: str | Path) -> Path:
        """Writes a chart of each curve, with a line for each run. Returns the file's path.

        Args:
            *runs: Results of ``train``, run IDs or versions.
            out: A ``.html`` file, or ``.md`` or ``.json`` for the numbers.
        """
        from tondo.app.models.runs.service.curve_report import write_curve_report

        return write_curve_report(Path(out), [*map(self._run_details, runs)])

    def _run_details(self, run: str | Mapping[str, Any]) -> RunDetails:
        return self.run(run if isinstance(run, str) else run.get("run") or format_version_arg(run))

    def follow_run(self, name: str, advance: ProgressCallback = ignore_progress) -> RunDetails:
        """Waits for a run to finish, reporting progress to ``advance``. Returns its details."""
        while (run := self._transport.retrying(lambda: self._show_run(name)))[
            "phase"
        ] in ACTIVE_PHASES:
            if run["progress"]:
                advance(*run["progress"])
            sleep(_POLL_INTERVAL_S)
        return as_run(run, self)
