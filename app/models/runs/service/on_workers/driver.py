"""Sends a run's steps to a worker, and does for them what needs the head.

That includes starting Ray Train, which must outlive a lost worker to release its resources.
"""

from __future__ import annotations

import shutil
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import ray

from tondo.app.errors import Unavailable
from tondo.app.models.runs.service.on_workers.callbacks import serve_task
from tondo.app.models.runs.service.on_workers.task import StepsRequest, run_request
from tondo.app.models.runs.service.run_sharing import (
    has_custom_steps,
    share_frame,
    share_project,
    without_steps,
)
from tondo.features.on_ray.capacity import read_capacity
from tondo.features.system.compute_time import count, with_compute_time
from tondo.features.system.shared_files import FileShare, SharedFiles, open_share
from tondo.training.caching.cache import StepCache
from tondo.training.canvas import CanvasModel
from tondo.training.progress import Progress
from tondo.training.run import RunPorts, RunWork
from tondo.training.run_inputs import RunInputs
from tondo.training.trainers.port import FittedModel
from tondo.training.trainers.shared_job import SharedJob

_MAX_RETRIES = 3
"""The number of times the steps are retried after losing their node. Cached ones are skipped."""


@dataclass(frozen=True, slots=True)
class WorkerExecutor:
    """A ``RunExecutor`` for the model in ``file``, on the connected cluster."""

    home: Path
    file: Path
    exchange: str

    def __call__[Result](
        self, work: RunWork[Result], model: CanvasModel, inputs: RunInputs, ports: RunPorts
    ) -> Result:
        """Calls ``work`` on a worker, and copies the files that it writes to the run's folder."""
        # Memory is not reserved, because the task could not lend it to the trainer's workers.
        options = {"num_cpus": model.resources.cpus or 1, "label_selector": model.resources.labels}
        # The process ends with the task, and so does whatever the user's code has loaded.
        task = ray.remote(max_calls=1)(with_compute_time(run_request)).options(
            name=f"steps:{inputs.run_id}",
            max_retries=_MAX_RETRIES,
            **read_capacity().fit(model.family, options),
        )
        result: Result
        with open_share(self.exchange) as share:
            request = self._build_request(share, model, inputs)
            ports.report(Progress("wait for a worker"))
            try:
                result, compute_time = serve_task(
                    lambda driver: task.remote(work, request, driver), _Head(share, inputs, ports)
                )
            except ray.exceptions.RayTaskError as error:
                raise error.cause from error
            except ray.exceptions.RayError as error:
                raise Unavailable(
                    f"the worker that ran the steps was lost: {type(error).__name__}",
                    "Train again. If memory ran out, use larger workers or fewer rows.",
                ) from error
        count(compute_time)
        return result

    def _build_request(
        self, share: FileShare, model: CanvasModel, inputs: RunInputs
    ) -> StepsRequest:
        needs_code = has_custom_steps(model) or model.step_resources
        seen_rows = inputs.champion_learned
        spine = seen_rows.training_set.spine if seen_rows and seen_rows.training_set else None
        return StepsRequest(
            home=self.home,
            share=share,
            model=without_steps(model),
            project=share_project(share, self.file, self.home) if needs_code else None,
            inputs=replace(inputs, champion=None, join=None),
            frames={name: share_frame(share, frame) for name, frame in inputs.frames.items()},
            champion_digest=inputs.champion.digest if inputs.champion else "",
            champion_spine=share.add_file(spine) if spine and spine.exists() else None,
        )


@dataclass(frozen=True, slots=True)
class _Head:
    """The methods that the task calls."""

    share: FileShare
    inputs: RunInputs
    ports: RunPorts

    def report(self, progress: Progress) -> None:
        """Shows the task's progress."""
        self.ports.report(progress)

    def fit(self, shared: SharedJob, is_baseline: bool) -> FittedModel:
        """Trains with the run's trainer. The files stay in its folder, for a search to resume."""
        job, folder = shared.job, self.inputs.folder / "data"
        paths: dict[str, Any] = {}
        for name, files in (("train", shared.train), ("validate", shared.validate)):
            files.copy_to(folder / name)
            paths[name] = (folder / name / files.names[0]).replace(folder / f"{name}.parquet")
            (folder / name).rmdir()
        trainer = (is_baseline and self.ports.baseline_trainer) or self.ports.trainer
        return trainer.fit(replace(job, **paths), self.ports.report)

    def save_outputs(self, files: SharedFiles) -> None:
        """Copies files to the run's folder."""
        for name in ("package", "refit/package"):  # an earlier attempt's may have other files
            shutil.rmtree(self.inputs.folder / name, ignore_errors=True)
        files.copy_to(self.inputs.folder)

    def read_cache(self, key: str) -> SharedFiles | None:
        """Returns the files of a cache entry, if it exists."""
        with suppress(Unavailable):  # it was evicted during the upload
            if entry := self._cache.find_entry(key):
                return self.share.add_folder(entry)
        return None

    def write_cache(self, key: str, files: SharedFiles) -> None:
        """Stores a cache entry."""
        with self._cache.new_entry(key) as entry:
            files.copy_to(entry)

    @property
    def _cache(self) -> StepCache:
        assert self.inputs.caching is not None
        return self.inputs.caching.cache
