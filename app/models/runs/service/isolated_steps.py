"""Runs steps that have their own resources or limits in a separate process.

The process runs on the cluster if one is up. Inputs and outputs are passed as files.
"""

from __future__ import annotations

import shutil
import sys
import time
import traceback
from collections.abc import Callable, Mapping, Sequence
from dataclasses import asdict, dataclass, fields, replace
from functools import partial
from pathlib import Path
from typing import Any

import orjson

from tondo.app.installation.compose import open_platform
from tondo.app.installation.home import Home
from tondo.app.installation.jobs.submitters import inherited_variables
from tondo.app.installation.other_nodes import sync_home
from tondo.app.models.runs.service.limited_process import run_with_limits
from tondo.app.models.runs.service.run_sharing import (
    SharedFrame,
    SharedProject,
    file_versions,
    share_frame,
    share_project,
)
from tondo.app.models.runs.service.trainers import create_trainer, in_process_trainer
from tondo.app.models.runs.service.user_errors import locate_user_errors
from tondo.app.projects.apply import load_model
from tondo.features.errors import Unavailable
from tondo.features.system.child_failure import ChildFailure
from tondo.features.system.compute_time import (
    ComputeTime,
    count,
    total_worker_time,
    with_compute_time,
)
from tondo.features.system.fast_imports import collect_garbage_rarely
from tondo.features.system.project_folders import find_import_roots
from tondo.features.system.shared_files import FileShare, SharedFiles, open_share
from tondo.training import steps
from tondo.training.caching.cache import StepCache
from tondo.training.canvas import STEPS, Resources
from tondo.training.curves import read_curves, write_curves
from tondo.training.dataset import TrainingFrame
from tondo.training.definition.gpus import call_step
from tondo.training.definition.task_options import task_options
from tondo.training.errors import TrainingError
from tondo.training.progress import ProgressReporter, ignore_progress
from tondo.training.steps import RunContext
from tondo.training.trainers.port import FittedModel, LazyTrainer, Trainer, TrainingJob

_ERROR_FILE, _REQUEST_FILE, _WORKERS_FILE = "error.json", "request.json", "workers.json"
_FITTING_FILE = "fitting"
"""Exists while the step waits for the trainer's workers."""
_LENDING_INTERVAL_S = 2
_MAX_RETRIES = 3
"""The number of times a step is retried after losing its node."""


@dataclass(frozen=True, slots=True)
class IsolatedStepRunner:
    """Runs steps of the model in ``file`` in a separate process.

    ``connected`` connects to the cluster and returns the Ray module. If None, steps run locally.
    ``exchange`` is the URL for copies of the files, if nodes share no disk.
    """

    home: Path
    file: Path
    connected: Callable[[], Any] | None = None
    exchange: str = ""

    def run(self, step: str, needed: Resources, context: RunContext, inputs: Sequence[Any]) -> Any:
        """Runs a step in a separate process and returns its output."""
        folder = context.folder.absolute() / f"apart-{step}"
        shutil.rmtree(folder, ignore_errors=True)
        values, model = StepCache(folder / "values", sys.maxsize), context.model
        code_fields = {*STEPS, *model.code_fields}
        settings = {
            f.name: getattr(model, f.name) for f in fields(model) if f.name not in code_fields
        }
        values.put("settings", settings)
        for index, value in enumerate(inputs):
            values.put(f"input-{index}", value)
        request: dict[str, Any] = {"home": str(self.home), "exchange": self.exchange}
        request |= {"run": context.run_id, "step": step, "inputs": len(inputs), "gpus": needed.gpus}
        request |= {"log": str(folder / "log")}
        process = _StepProcess(request, needed, inherited_variables())
        if self.connected is None:
            status, exceeded_limit = process.run(folder, self.file, context.frame)
        else:
            status, exceeded_limit = self._run_task(self.connected(), process, folder, context)
        if (folder / _WORKERS_FILE).exists():
            count(ComputeTime(**orjson.loads((folder / _WORKERS_FILE).read_bytes())))
        context.logged.extend(read_curves(folder))
        if exceeded_limit:
            hint = f"Raise the limit in step_resources, or reduce the work in {step}."
            raise TrainingError(f"step {step} {exceeded_limit}", hint)
        if status and (folder / _ERROR_FILE).exists():
            failure = ChildFailure.decode((folder / _ERROR_FILE).read_bytes())
            error_type = Unavailable if failure.is_transient else TrainingError
            raise error_type(failure.what, failure.hint)
        if status:
            raise TrainingError(
                f"the process running step {step} died", f"See the log: {folder / 'log'}"
            )
        output = values.get("output", context.folder / "package")
        shutil.rmtree(folder)
        return output.value if output else None

    def _run_task(
        self, ray: Any, process: _StepProcess, folder: Path, context: RunContext
    ) -> tuple[int, str]:
        from tondo.features.on_ray.capacity import read_capacity

        step, resources = process.request["step"], process.resources
        task = ray.remote(with_compute_time(_run_on_node, resources.gpus)).options(
            name=f"{step}:{context.run_id}",
            max_retries=_MAX_RETRIES,
            **read_capacity().fit(f"the step {step}", task_options(resources)),
        )
        with open_share(self.exchange) as share:
            task_ref = task.remote(
                process,
                share,
                share.add_folder(folder.parent),  # a step may read what earlier ones wrote there
                share_project(share, self.file, self.home),
                share_frame(share, context.frame),
            )
            try:
                (status, limit, outputs), compute_time = ray.get(task_ref)
            except BaseException:
                ray.cancel(task_ref)
                raise
            if outputs:
                outputs.copy_to(folder.parent)
        count(compute_time)
        return status, limit


@dataclass(frozen=True, slots=True)
class _StepProcess:
    request: Mapping[str, Any]
    resources: Resources
    variables: Mapping[str, str]

    def run(
        self,
        folder: Path,
        file: Path,
        frame: TrainingFrame,
        on_poll: Callable[[], None] = lambda: None,
    ) -> tuple[int, str]:
        """Runs the step on this node. Returns its exit status and the limit that it exceeded."""
        StepCache(folder / "values", sys.maxsize).put("frame", frame)
        (folder / _REQUEST_FILE).write_bytes(orjson.dumps({**self.request, "file": str(file)}))
        variables = [f"{name}={value}" for name, value in self.variables.items()]
        command = ["env", *variables, sys.executable, "-m", __name__, str(folder)]
        limits = self.resources.time_limit, self.resources.memory
        return run_with_limits(command, folder / "log", *limits, on_poll)


def _run_on_node(
    process: _StepProcess,
    share: FileShare,
    run_files: SharedFiles,
    project: SharedProject,
    frame: SharedFrame,
) -> tuple[int, str, SharedFiles | None]:
    """Also returns the files that the step wrote, unless the caller shares the disk."""
    sync_home(Home(Path(process.request["home"])))
    with (
        run_files.local_folder() as run_folder,
        project.local_model_file() as file,
        frame.local_frame() as local_frame,
    ):
        folder = run_folder / f"apart-{process.request['step']}"
        run = partial(process.run, folder, file, local_frame, _cpu_lender(folder))
        if not share.url:
            return *run(), None
        inputs = file_versions(run_folder)
        status, limit = run()
        outputs = [path for path, _ in file_versions(run_folder) - inputs]
        return status, limit, share.add_folder(run_folder, outputs)


def _cpu_lender(folder: Path) -> Callable[[], None]:
    """Returns a poll function that gives a step's CPUs to the workers that it is waiting for.

    On a full cluster, each would otherwise wait for the other. Ray lends out the CPUs of a task
    only while it waits for another task.
    """
    import ray

    pause = ray.remote(_pause).options(num_cpus=0, enable_task_events=False)

    def lend_cpus() -> None:
        if (folder / _FITTING_FILE).exists():
            ray.get(pause.remote())

    return lend_cpus


def _pause() -> None:
    time.sleep(_LENDING_INTERVAL_S)


@dataclass(frozen=True, slots=True)
class _AnnouncingTrainer(Trainer):
    """Creates the file ``marker`` while ``trainer`` runs."""

    trainer: Trainer
    marker: Path

    def fit(self, job: TrainingJob, report: ProgressReporter) -> FittedModel:
        self.marker.touch()
        try:
            return self.trainer.fit(job, report)
        finally:
            self.marker.unlink()


def _run_step(folder: Path, request: Mapping[str, Any]) -> None:
    """Runs the requested step in this process."""
    values = StepCache(folder / "values", sys.maxsize)

    def load_value(name: str) -> Any:
        entry = values.get(name, folder.parent / "package")
        return entry.value if entry else None

    model = replace(load_model(Path(request["file"])), **load_value("settings"))
    platform = open_platform(home=Path(request["home"]))
    has_gpu = bool(request["gpus"])
    if has_gpu and model.resources.workers == 1:  # a worker would leave this process's GPU idle
        trainer = LazyTrainer(lambda: in_process_trainer(model, has_gpu=True))
    else:
        create = partial(create_trainer, platform, model, platform.cluster(), request["exchange"])
        trainer = LazyTrainer(lambda: _AnnouncingTrainer(create(), folder / _FITTING_FILE))
    frame, clock = load_value("frame"), platform.clock
    context = RunContext(
        model, frame, request["run"], folder.parent, trainer, clock, ignore_progress
    )
    step_function = getattr(model, request["step"]) or getattr(steps, request["step"])
    inputs = [load_value(f"input-{number}") for number in range(request["inputs"])]
    try:
        output = call_step(request["step"], step_function, context, inputs, has_gpu=has_gpu)
    finally:
        write_curves(folder, context.logged)
    values.put("output", output)


def _main(folder: Path) -> int:
    request = orjson.loads((folder / _REQUEST_FILE).read_bytes())
    try:
        with locate_user_errors(find_import_roots(Path(request["file"]))[1]):
            _run_step(folder, request)
    except Exception as error:
        traceback.print_exc()
        message, hint = f"{type(error).__name__}: {error}", f"See the log: {request['log']}"
        failure = ChildFailure.from_exception(error, default_what=message, default_hint=hint)
        (folder / _ERROR_FILE).write_bytes(failure.encode())
        return 1
    finally:
        (folder / _WORKERS_FILE).write_bytes(orjson.dumps(asdict(total_worker_time())))
    return 0


if __name__ == "__main__":
    collect_garbage_rarely()
    sys.exit(_main(Path(sys.argv[1])))
