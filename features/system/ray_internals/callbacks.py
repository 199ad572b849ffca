"""Hooks into the execution of Ray Train and Ray Data."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    pass


def create_trainer_class(ray_class: Any, at_start: Callable[[], None]) -> Any:
    """Subclasses a Ray trainer to call ``at_start`` in each worker and drop two unused callbacks.

    One callback is for Ray datasets. The other frees a dead run's resources, which Ray does anyway,
    and looks for the run in the machine's most recently started cluster. If that is the wrong
    cluster, it stops a live run or delays its exit by 12 s. Ray's public callbacks run in the
    controller, but signals can be handled only in a worker's main thread.
    """
    from ray.train.v2._internal.callbacks import datasets, placement_group_callback
    from ray.train.v2._internal.execution.callback import WorkerCallback

    class StartupCallback(WorkerCallback):  # type: ignore[misc]
        def after_init_train_context(self) -> None:
            at_start()

    unused = (datasets.DatasetsCallback, placement_group_callback.PlacementGroupCleanerCallback)

    class Trainer(ray_class):  # type: ignore[misc]
        def _create_default_callbacks(self) -> list[Any]:
            default_callbacks = super()._create_default_callbacks()
            required_callbacks = [
                callback for callback in default_callbacks if not isinstance(callback, unused)
            ]
            return [*required_callbacks, StartupCallback()]

    return Trainer


def watch_datasets(observe: Callable[[list[dict[str, Any]], float], None]) -> None:
    """Calls ``observe`` once a second while a dataset runs. If it raises, the dataset fails.

    It gets the unfinished operators, and the seconds since the last output of any operator. The
    public API does not show which resources an operator is waiting for.
    """
    from ray.data import DataContext
    from ray.data._internal.execution.execution_callback import ExecutionCallback

    class Callback(ExecutionCallback):  # type: ignore[misc]
        def before_execution_starts(self, executor: Any) -> None:
            self._outputs = 0
            self._observed_at = self._output_at = time.monotonic()

        def on_execution_step(self, executor: Any) -> None:
            if (now := time.monotonic()) < self._observed_at + 1:
                return
            self._observed_at = now
            outputs = sum(op.metrics.num_task_outputs_generated for op in executor._topology)
            if outputs != self._outputs:
                self._outputs, self._output_at = outputs, now
            operators = [op for op in executor._topology if not op.has_execution_finished()]
            observe([_describe_operator(op, operators) for op in operators], now - self._output_at)

    # A class in custom_execution_callback_classes would be pickled for every worker.
    classes = [*DataContext.get_current().execution_callback_classes, Callback]
    DataContext.execution_callback_classes = property(lambda _: list(classes))


def _describe_operator(operator: Any, operators: list[Any]) -> dict[str, Any]:
    consumers = list(operator.output_dependencies)
    for consumer in consumers:
        consumers.extend(consumer.output_dependencies)
    pools = operator.get_autoscaling_actor_pools()
    return {
        "name": operator.name,
        "options": getattr(operator, "_ray_remote_args", {}),
        "actors": sum(min(pool.min_size(), pool.num_running_actors()) for pool in pools),
        "consumers": [index for index, other in enumerate(operators) if other in consumers],
    }
