"""Evaluates a language model where it was trained, because the driver's node may lack a GPU."""

from __future__ import annotations

import ray
from ray.exceptions import RayError, RayTaskError

from tondo.features.errors import TondoError
from tondo.features.on_ray.capacity import read_capacity
from tondo.training.canvas import Resources
from tondo.training.definition.task_options import task_options
from tondo.training.errors import TrainingError
from tondo.training.language.scoring import Scores, ScoringJob, score_adapter
from tondo.training.package.devices import CPU, GPU
from tondo.training.package.reasons import summarize_error


def score_on_worker(job: ScoringJob, resources: Resources) -> list[Scores]:
    """Runs a job in a task with the resources of one training worker."""
    options = read_capacity().fit("the evaluation", task_options(resources))
    # The process ends with the task, and frees the model.
    task = ray.remote(max_calls=1)(score_adapter).options(**options)
    try:
        scores: list[Scores] = ray.get(task.remote(job, GPU if resources.gpus else CPU))
    except RayError as error:
        cause = error.cause if isinstance(error, RayTaskError) else error
        if isinstance(cause, TondoError):
            raise cause from None
        raise TrainingError(
            f"the evaluation failed on the cluster: {summarize_error(cause)}",
            "See the Ray job's log for the traceback.",
        ) from error
    return scores
