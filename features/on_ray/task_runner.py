"""Runs job stages as named Ray tasks.

A full load has many short tasks that exchange their data through files. Scheduling them as a
dataset would cost the calling process ten times as much CPU time, and limit how far it scales.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import islice
from typing import Any

import ray

from tondo.features.errors import TondoError
from tondo.features.on_ray.capacity import read_capacity
from tondo.features.system.capacity import TaskOptions
from tondo.features.system.compute_time import ComputeTime, count, with_compute_time
from tondo.features.system.progress import ProgressCallback
from tondo.features.user_code.locations import with_stores

_TASKS_PER_CPU = 2
"""Queued tasks let the autoscaler see the demand, but too many would delay other jobs."""


class TaskRunner:
    """A ``StageRunner`` whose tasks appear in the Ray dashboard as ``job:stage``.

    Ray retries a task if its worker or node dies. A TondoError propagates unwrapped. Each task
    reserves the resources in ``options``, by default one CPU.
    """

    def __init__(
        self, job: str, progress: ProgressCallback | None = None, options: TaskOptions | None = None
    ) -> None:
        self._job = job
        self._progress = progress
        self._options = options or {"num_cpus": 1}

    def __call__[Work, Result](
        self, stage: str, task: Callable[[Work], Result], work: Sequence[Work]
    ) -> list[Result]:
        """Runs ``task`` on each work item and returns the results in order."""
        name = f"{self._job}:{stage}".replace(" ", "-")
        options = read_capacity().fit(name, self._options) | {"scheduling_strategy": "SPREAD"}
        submit = ray.remote(_run_task).options(name=name, **options).remote
        task_ref, remaining_work = ray.put(with_stores(task)), enumerate(work)
        running: dict[Any, int] = {}
        results: dict[int, Result] = {}
        try:
            while len(results) < len(work):
                limit = _TASKS_PER_CPU * max(1, int(ray.cluster_resources().get("CPU", 1)))
                for index, item in islice(remaining_work, max(0, limit - len(running))):
                    running[submit(task_ref, item)] = index
                (finished,), _ = ray.wait(list(running))
                outcome = ray.get(finished)
                if isinstance(outcome, TondoError):
                    # The caller removes the scratch folder next, so let the other writers finish.
                    ray.wait(list(running), num_returns=len(running))
                    running.clear()  # Ray can abort the driver that cancels a task as it ends
                    raise outcome
                result, compute_time = outcome
                results[running.pop(finished)] = result
                count(compute_time)
                if self._progress is not None:
                    self._progress(f"{self._job} {stage}", len(results), len(work))
        finally:
            for ref in running:
                ray.cancel(ref)
        return [results[index] for index in range(len(work))]


def _run_task(task: Callable[[Any], Any], item: Any) -> tuple[Any, ComputeTime] | TondoError:
    """Returns any TondoError as a value, so that Ray does not wrap it."""
    try:
        return with_compute_time(task)(item)
    except TondoError as error:
        return error
