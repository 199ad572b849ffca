"""Lets Ray send a project's metrics and networks to workers, which have not loaded the project."""

from __future__ import annotations

from ray import cloudpickle

from tondo.training.definition.metrics import AnyMetric, Metric
from tondo.training.trainers.estimators.dumping import project_modules
from tondo.training.trainers.port import TrainingJob


def send_code_along(job: TrainingJob, *metrics: AnyMetric) -> None:
    """Makes this process pickle the project's code in a job and metrics, instead of its names."""
    functions = [each.function for each in (job.metric, *metrics) if isinstance(each, Metric)]
    functions += filter(None, (job.network.module, job.network.loss) if job.network else ())
    names = [getattr(each, "func", each).__module__ for each in functions]  # also of a partial
    for module in project_modules(names):
        cloudpickle.register_pickle_by_value(module)
