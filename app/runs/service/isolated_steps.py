"""Runs steps that have their own resources or limits in a separate process.

The process runs on the cluster if one is up. Inputs and outputs are passed as files.
"""

from __future__ import annotations

import shutil
import sys
import traceback
from collections.abc import Callable, Mapping, Sequence
from dataclasses import asdict, dataclass, fields, replace
from pathlib import Path
from typing import Any

import orjson

from tondo.app.installation.compose import open_platform
from tondo.app.installation.home import Home
from tondo.app.installation.jobs.submitters import inherited_variables
from tondo.app.installation.other_nodes import pin_to_home
from tondo.app.projects.service.loading.paths import load_model
from tondo.app.runs.service.limited_process import run_with_limits
from tondo.app.runs.service.trainers import create_trainer, in_process_trainer
from tondo.app.runs.service.user_errors import locate_user_errors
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
from tondo.training import steps
from tondo.training.caching.cache import StepCache
from tondo.training.canvas import STEPS, Resources
from tondo.training.definition.gpus import call_step
from tondo.training.errors import TrainingError
from tondo.training.progress import ignore_progress
from tondo.training.steps import RunContext
from tondo.training.trainers.port import LazyTrainer

_ERROR_FILE, _REQUEST_FILE, _WORKERS_FILE = "error.json", "request.json", "workers.json"
_MAX_RETRIES = 3
"""The number of times a step is retried after losing its node."""


@dataclass(frozen=True, slots=True)
class IsolatedStepRunner:
    """Runs steps of the model in ``file`` in a separate process.

    ``connected`` connects to the cluster and returns the Ray module. If None, steps run locally.
    """

    home: Path
    file: Path
    connected: Callable[[], Any] | None = None

    def run(self, step: str, needed: Resources, context: RunContext, inputs: Sequence[Any]) -> Any:
        """Runs a step in a separate process and returns its output."""
        folder = context.folder.absolute() / f"apart-{step}"
        shutil.rmtree(folder, ignore_errors=True)
        values, model = StepCache(folder / "values", sys.maxsize), context.model
        settings = {f.name: getattr(model, f.name) for f in fields(model) if f.name not in STEPS}
        values.put("settings", settings)
        values.put("frame", context.frame)
        for index, value in enumerate(inputs):
            values.put(f"input-{index}", value)
        request: dict[str, Any] = {"home": str(self.home), "file": str(self.file)}
        request |= {"run": context.run_id, "step": step, "inputs": len(inputs), "gpus": needed.gpus}
        (folder / _REQUEST_FILE).write_bytes(orjson.dumps(request))
        status, exceeded_limit = self._run_subprocess(needed, folder, f"{step}:{context.run_id}")
        if (folder / _WORKERS_FILE).exists():
            count(ComputeTime(**orjson.loads((folder / _WORKERS_FILE).read_bytes())))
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

    def _run_subprocess(self, resources: Resources, folder: Path, name: str) -> tuple[int, str]:
        env_vars = [f"{name}={value}" for name, value in inherited_variables().items()]
        command = [
            "env",
            *env_vars,
            sys.executable,
            "-m",
            "tondo.app.runs.service.isolated_steps",
            str(folder),
        ]
        limits = folder / "log", resources.time_limit, resources.memory
        if self.connected is None:
            return run_with_limits(command, *limits)
        ray = self.connected()
        options = pin_to_home(Home(self.home), task_options(resources))
        task = ray.remote(with_compute_time(run_with_limits, resources.gpus))
        task_ref = task.options(name=name, max_retries=_MAX_RETRIES, **options).remote(
            command, *limits
        )
        try:
            (status, limit), compute_time = ray.get(task_ref)
            count(compute_time)
            return status, limit
        except BaseException:
            ray.cancel(task_ref)
            raise


def task_options(resources: Resources) -> dict[str, Any]:
    """Converts resources to Ray task options."""
    options: dict[str, Any] = {"num_cpus": resources.cpus, "num_gpus": resources.gpus}
    options |= {"memory": resources.memory} if resources.memory else {}
    options |= {"accelerator_type": resources.gpu_type} if resources.gpu_type else {}
    return options | ({"label_selector": resources.labels} if resources.labels else {})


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
        trainer = LazyTrainer(lambda: create_trainer(platform, model, platform.cluster()))
    frame, clock = load_value("frame"), platform.clock
    context = RunContext(
        model, frame, request["run"], folder.parent, trainer, clock, ignore_progress
    )
    step_function = getattr(model, request["step"]) or getattr(steps, request["step"])
    inputs = [load_value(f"input-{number}") for number in range(request["inputs"])]
    values.put(
        "output", call_step(request["step"], step_function, context, inputs, has_gpu=has_gpu)
    )


def _main(folder: Path) -> int:
    try:
        request = orjson.loads((folder / _REQUEST_FILE).read_bytes())
        with locate_user_errors(find_import_roots(Path(request["file"]))[1]):
            _run_step(folder, request)
    except Exception as error:
        traceback.print_exc()
        message, hint = f"{type(error).__name__}: {error}", f"See the log: {folder / 'log'}"
        failure = ChildFailure.from_exception(error, default_what=message, default_hint=hint)
        (folder / _ERROR_FILE).write_bytes(failure.encode())
        return 1
    finally:
        (folder / _WORKERS_FILE).write_bytes(orjson.dumps(asdict(total_worker_time())))
    return 0


if __name__ == "__main__":
    collect_garbage_rarely()
    sys.exit(_main(Path(sys.argv[1])))
