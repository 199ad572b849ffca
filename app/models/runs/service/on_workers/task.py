"""The Ray task that runs a training's steps with copies of its files."""

from __future__ import annotations

import shutil
import sys
from collections import ChainMap
from collections.abc import Mapping
from contextlib import ExitStack
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import ray

from tondo.app.errors import TondoError
from tondo.app.installation.compose import platform_at
from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.models.runs.service.isolated_steps import IsolatedStepRunner
from tondo.app.models.runs.service.on_workers.callbacks import DriverCalls
from tondo.app.models.runs.service.rows import create_pinned_join
from tondo.app.models.runs.service.run_sharing import SharedFrame, SharedProject
from tondo.app.models.runs.service.trainers import in_process_trainer
from tondo.features.offline.join import create_local_join
from tondo.features.system.project_folders import find_import_roots
from tondo.features.system.scratch_folder import scratch_folder
from tondo.features.system.shared_files import FileShare, SharedFiles, open_share
from tondo.training.caching.cache import StepCache, StepOutput
from tondo.training.caching.keys import Project
from tondo.training.canvas import CanvasModel
from tondo.training.gallery import MemoryGallery
from tondo.training.progress import ProgressReporter
from tondo.training.run import RunPorts, RunWork
from tondo.training.run_inputs import RunInputs
from tondo.training.trainers.port import FittedModel, LazyTrainer, Trainer, TrainingJob
from tondo.training.trainers.shared_job import share_job


@dataclass(frozen=True, slots=True)
class StepsRequest:
    """A model and its inputs, whose paths are the head's, with the files to replace them."""

    home: Path
    share: FileShare
    model: CanvasModel
    project: SharedProject | None
    inputs: RunInputs
    frames: Mapping[str, SharedFrame]
    champion_digest: str
    champion_spine: SharedFiles | None


def run_request[Result](
    work: RunWork[Result], request: StepsRequest, driver: DriverCalls
) -> Result:
    """Calls ``work``, and sends the files that it has written to the driver, even if it fails."""
    platform, model, file = platform_at(request.home), request.model, None
    with ExitStack() as stack:
        scratch = Path(stack.enter_context(TemporaryDirectory(dir=scratch_folder())))
        (folder := scratch / "run").mkdir()
        if request.project:
            model, file = stack.enter_context(request.project.restore_steps(model))
        inputs = _local_inputs(platform, request, folder, stack)
        if caching := inputs.caching:
            cache = _HeadCache(scratch / "cache", request.share, driver)
            project = Project(file, find_import_roots(file)) if file else caching.project
            inputs = replace(inputs, caching=replace(caching, cache=cache, project=project))
        try:
            return work(model, inputs, _build_ports(platform, request, file, driver))
        except TondoError as error:
            hint = error.hint.replace(str(folder), str(request.inputs.folder))
            if hint == error.hint:
                raise
            raise type(error)(error.what, hint) from error
        finally:
            for name in ("train", "validate"):  # the trainers' inputs are large, and done with
                for path in folder.glob(f"**/data/{name}.parquet"):
                    path.unlink()
            driver.call("save_outputs", request.share.add_folder(folder))


def _local_inputs(
    platform: MetadataAndLake, request: StepsRequest, folder: Path, stack: ExitStack
) -> RunInputs:
    frames = {name: stack.enter_context(f.local_frame()) for name, f in request.frames.items()}
    snapshots = ChainMap(*(frame.record.get("snapshots", {}) for frame in frames.values()))

    def join(*arguments: Any) -> Any:  # most runs never open the lake
        lake = platform.lake()
        local_join = create_local_join(lake)
        return create_pinned_join(lake, local_join, request.model, snapshots, folder)(*arguments)

    seen_rows, digest = request.inputs.champion_learned, request.champion_digest
    if request.champion_spine and seen_rows and seen_rows.training_set:
        spine_folder = stack.enter_context(request.champion_spine.local_folder())
        training_set = replace(seen_rows.training_set, folder=str(spine_folder))
        held_out = seen_rows.held_out and replace(seen_rows.held_out, training_set=training_set)
        seen_rows = replace(seen_rows, training_set=training_set, held_out=held_out)
    return replace(
        request.inputs,
        frames=frames,
        folder=folder,
        join=join,
        champion=platform.package(digest) if digest else None,
        champion_learned=seen_rows,
    )


def _build_ports(
    platform: MetadataStores, request: StepsRequest, file: Path | None, driver: DriverCalls
) -> RunPorts:
    model, share = request.model, request.share
    has_gpu = model.resources.gpus or model.step_resources.get("train", model.resources).gpus
    runner = file and IsolatedStepRunner(request.home, file, lambda: ray, share.url)
    return RunPorts(
        MemoryGallery(platform.clock),  # only the driver registers versions
        platform.artifacts(),
        _DriverTrainer(share, driver),
        platform.clock,
        partial(driver.call, "report"),
        baseline_trainer=_DriverTrainer(share, driver, is_baseline=True)
        if has_gpu
        else LazyTrainer(partial(in_process_trainer, model)),
        elsewhere=runner.run if runner else None,
    )


@dataclass(frozen=True, slots=True)
class _DriverTrainer(Trainer):
    """Has the driver start a job, whose workers may use this task's CPUs."""

    share: FileShare
    driver: DriverCalls
    is_baseline: bool = False

    def fit(self, job: TrainingJob, report: ProgressReporter) -> FittedModel:
        from tondo.training.on_ray.metric_code import send_code_along  # loads Ray Train

        send_code_along(job)
        with open_share(self.share.url) as share:
            fitted_model: FittedModel = self.driver.call(
                "fit", share_job(share, job), self.is_baseline, release_cpus=True
            )
        return fitted_model


class _HeadCache(StepCache):
    """The head's step cache, where erasures find it. Entries only pass through this node."""

    def __init__(self, folder: Path, share: FileShare, driver: DriverCalls) -> None:
        super().__init__(folder, sys.maxsize)
        self._share, self._driver = share, driver

    def get(self, key: str, packages: Path | None) -> StepOutput | None:
        """Downloads an output, or returns None on a cache miss."""
        if (files := self._driver.call("read_cache", key)) is None:
            return None
        with self.new_entry(key) as entry:
            files.copy_to(entry)
        output = super().get(key, packages)
        shutil.rmtree(self._folder / key)
        return output

    def put(self, key: str, value: Any, family: str = "", **details: Any) -> str:
        """Uploads an output, and returns its digest."""
        digest = super().put(key, value, family, **details)
        self._driver.call("write_cache", key, self._share.add_folder(self._folder / key))
        shutil.rmtree(self._folder / key)
        return digest
