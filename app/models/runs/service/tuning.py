"""Runs a hyperparameter search within a training run."""

from __future__ import annotations

import math
import os
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, nullcontext
from dataclasses import dataclass, replace
from functools import partial
from typing import TYPE_CHECKING, Any

from tondo.app.errors import BadInput
from tondo.app.installation.cluster import LOOPBACK_ONLY_ENV, Cluster, connect, silence_ray_logs
from tondo.app.installation.settings import Settings
from tondo.app.models.runs.service.request import TuningOptions
from tondo.app.models.runs.service.run_sharing import (
    SharedFrame,
    SharedProject,
    has_custom_steps,
    share_frame,
    without_steps,
)
from tondo.app.models.runs.service.trainers import in_process_trainer
from tondo.features.durations import SECOND
from tondo.features.system.capacity import requested_amounts
from tondo.features.system.clock import SystemClock
from tondo.features.system.ray_internals.start import start_private_ray
from tondo.features.system.shared_files import FileShare
from tondo.training.canvas import CanvasModel, Resources
from tondo.training.definition.parameters import check_parameters
from tondo.training.definition.task_options import task_options
from tondo.training.run import RunExecutor, RunPorts
from tondo.training.run_inputs import RunInputs
from tondo.training.stepping import CacheContext
from tondo.training.tuning.search import SearchPlan, check_plan
from tondo.training.tuning.space import boundary_settings, read_space
from tondo.training.tuning.step_trials import SharedSteps, StepsJob

if TYPE_CHECKING:
    from ray.tune import PlacementGroupFactory

_SECONDS_PER_HOUR = 3600
_MIN_DISTRIBUTED_S = 60.0
"""The minimum search duration that justifies the startup time of cluster workers."""
_PARAMETER_ALIASES = (
    ("eta", "learning_rate"),
    ("gamma", "min_split_loss"),
    ("lambda", "reg_lambda"),
    ("alpha", "reg_alpha"),
)
"""Parameter aliases. If both names are set, XGBoost silently ignores the first."""


def check_search(search: TuningOptions, model: CanvasModel, settings: Settings) -> None:
    """Raises BadInput if the search space is empty or a range has an invalid bound."""
    plan = _build_search_plan(search, model, settings)
    if search.method == "pbt" and model.framework != "xgboost":
        raise BadInput(
            f"population-based training does not support {model.framework} models",
            "Choose --search tpe or random.",
        )
    check_plan(plan, model)
    for alias_pair in () if model.module else _PARAMETER_ALIASES:
        for name, alias in (alias_pair, alias_pair[::-1]):
            if name in plan.space and alias in model.parameters:
                message = f"{name} is an alias of {alias}, which {model.family} already sets"
                raise BadInput(
                    message, f"Use the same parameter name as the model: --set {alias}=..."
                )
    for bounds in boundary_settings(plan.space):
        check_parameters(model.with_settings(bounds))


def tune_model(
    search: TuningOptions,
    model: CanvasModel,
    settings: Settings,
    inputs: RunInputs,
    ports: RunPorts,
    cluster: Cluster | None,
    exchange: str,
    execute: RunExecutor,
    share_code: Callable[[FileShare], SharedProject],
) -> CanvasModel:
    """Runs the search and returns the model with the best hyperparameters.

    ``share_code`` makes the model's project available to the workers of a cluster.
    """
    options = task_options(_trial_resources(model))

    def select_workers(seconds: float) -> Workers | None:
        """Returns cluster workers if the search is long, needs a GPU, or would load the head."""
        if cluster is None or not (
            seconds >= _MIN_DISTRIBUTED_S or options["num_gpus"] or exchange
        ):
            return None
        connect(cluster)
        from tondo.features.on_ray.capacity import read_capacity

        trial_options = read_capacity().fit(f"{model.family}: a trial", options)
        return Workers(_placement_group(trial_options), exchange)

    with _local_ray() if search.method == "pbt" and cluster is None else nullcontext():
        from tondo.training.tuning.choosing import select_hyperparameters
        from tondo.training.tuning.on_ray import Ports, Workers

        trainer = in_process_trainer(model, has_gpu=bool(options["num_gpus"]))
        search_ports = Ports(
            trainer, ports.clock, ports.report, select_workers, partial(share_steps, share_code)
        )
        return select_hyperparameters(
            model, inputs, _build_search_plan(search, model, settings), search_ports, ports, execute
        )


def share_steps(
    share_code: Callable[[FileShare], SharedProject], share: FileShare, job: StepsJob
) -> SharedSteps:
    """Makes the code and rows of a search's steps available to other nodes."""
    model = job.model
    return _SharedSteps(
        without_steps(model),
        job.run_id,
        share_frame(share, job.frame),
        share_code(share) if has_custom_steps(model) else None,
        None if share.url else job.caching,  # the cache is on the head's disk
    )


@dataclass(frozen=True, slots=True)
class _SharedSteps:
    model: CanvasModel
    run_id: str
    frame: SharedFrame
    project: SharedProject | None
    caching: CacheContext | None

    @contextmanager
    def local_job(self) -> Iterator[StepsJob]:
        with ExitStack() as stack:
            model, frame = self.model, stack.enter_context(self.frame.local_frame())
            if self.project:
                model, _ = stack.enter_context(self.project.restore_steps(model))
            yield StepsJob(model, frame, self.run_id, SystemClock(), self.caching)


@contextmanager
def _local_ray() -> Iterator[None]:
    """Starts a local Ray instance for population-based training without a cluster."""
    settings = {"RAY_AUTH_MODE": "token", "RAY_ACCEL_ENV_VAR_OVERRIDE_ON_ZERO": "0"}
    os.environ.update({**LOOPBACK_ONLY_ENV, **settings})
    silence_ray_logs()
    import ray

    if ray.is_initialized():
        yield
        return
    with start_private_ray(log_to_driver=False):
        yield


def _placement_group(options: Mapping[str, Any]) -> PlacementGroupFactory:
    """Converts Ray task options to a Ray Tune placement group."""
    from ray.tune import PlacementGroupFactory

    labels = [options["label_selector"]] if "label_selector" in options else None
    return PlacementGroupFactory([requested_amounts(options)], bundle_label_selector=labels)


def _build_search_plan(search: TuningOptions, model: CanvasModel, settings: Settings) -> SearchPlan:
    space, _ = read_space({**model.search, **search.space})
    if not space:
        raise BadInput(
            f"no search space is defined for {model.family}",
            "Pass a range, such as --set max_depth=2..8 --set eta=0.01..0.3:log, or set "
            "search={...} in the model definition.",
        )
    return SearchPlan(
        space,
        model.metric,
        search.trials,
        search.method,
        search.halving,
        math.inf if search.duration is None else search.duration / SECOND,
        _cost_to_seconds(search.cost, _trial_resources(model), settings),
    )


def _trial_resources(model: CanvasModel) -> Resources:
    """Returns the resource request for a trial: that of the ``train`` step, with at most one GPU.

    A trial has no workers, so it takes their GPU if the step has none.
    """
    resources = model.step_resources.get("train", model.resources)
    gpu_request = resources if resources.gpus else model.resources
    return replace(resources, gpus=min(gpu_request.gpus, 1), gpu_type=gpu_request.gpu_type)


def _cost_to_seconds(cost: float | None, resources: Resources, settings: Settings) -> float:
    """Converts a cost limit to seconds of training."""
    if cost is None:
        return math.inf
    prices = settings.training
    hourly_cost = resources.cpus * prices.cpu_hour_price + resources.gpus * prices.gpu_hour_price
    if not hourly_cost:
        raise BadInput(
            "cannot enforce a cost limit: no hourly price is set",
            "Set training.cpu_hour_price and gpu_hour_price, or limit the time: --max-time 2h.",
        )
    return cost / hourly_cost * _SECONDS_PER_HOUR
