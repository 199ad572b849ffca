"""Lets Ray send a metric's function to workers, which have not loaded the project."""

from __future__ import annotations

from ray import cloudpickle

from tondo.training.definition.metrics import AnyMetric, Metric
from tondo.training.trainers.estimators.dumping import project_modules


def send_code_along(*metrics: AnyMetric) -> None:
    """Makes this process pickle the code of the metrics' projects, instead of its names."""
    functions = [metric.function for metric in metrics if isinstance(metric, Metric)]
    names = [getattr(each, "func", each).__module__ for each in functions]  # also of a partial
    for module in project_modules(names):
        cloudpickle.register_pickle_by_value(module)
