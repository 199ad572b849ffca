"""Runs job stages as named Ray Data datasets, so that they appear in the Ray dashboard."""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator, Sequence
from operator import itemgetter
from pathlib import Path
from typing import Any

import pyarrow as pa
import ray
import ray.data
from ray import cloudpickle

from tondo.features.definitions.plan import ServicePlan
from tondo.features.errors import TondoError
from tondo.features.offline.iceberg import IcebergLake
from tondo.features.offline.join import run_join
from tondo.features.offline.joining.engine import JoinReport
from tondo.features.offline.joining.spine import EVENT_TIME
from tondo.features.offline.tables.lake_location import LakeLocation
from tondo.features.on_ray.capacity import read_capacity
from tondo.features.on_ray.task_runner import TaskRunner
from tondo.features.system.compute_time import count, with_compute_time
from tondo.features.system.progress import ProgressCallback
from tondo.features.user_code.locations import with_stores


class RayRunner:
    """Runs each job stage as a Ray dataset, with one task per work item.

    A TondoError raised by a task propagates unwrapped. ``job`` is the dataset name prefix.
    """

    def __init__(self, job: str, progress: ProgressCallback | None = None) -> None:
        self._job = job
        self._progress = progress
        silence_ray_data()

    def __call__[Work, Result](
        self, stage: str, task: Callable[[Work], Result], work: Sequence[Work]
    ) -> list[Result]:
        """Runs ``task`` on each work item and returns the results in order.

        Waits for all tasks to finish, then raises the first TondoError, if any.
        """
        if not work:
            return []
        name = f"{self._job}:{stage}".replace(" ", "-")
        if read_capacity().fit(name, {"num_cpus": 1})["num_cpus"] < 1:  # too little for a dataset
            return TaskRunner(self._job, self._progress)(stage, task, work)
        dataset = ray.data.range(len(work), override_num_blocks=len(work))
        run_batch = _batch_function(name, with_stores(task), list(work))
        dataset = dataset.map_batches(run_batch, batch_size=None)
        dataset.set_name(name)
        indexed_results = sorted(self._iter_results(stage, dataset, len(work)), key=itemgetter(0))
        results = [result for _, result in indexed_results]
        for result in results:
            if isinstance(result, TondoError):
                raise result
        return results

    def _iter_results(self, stage: str, dataset: Any, total: int) -> Iterator[tuple[int, Any]]:
        for completed_count, row in enumerate(dataset.iter_rows(), 1):
            result, compute_time = cloudpickle.loads(row["result"])
            count(compute_time)
            yield row["id"], result
            if self._progress is not None:
                self._progress(f"{self._job} {stage}", completed_count, total)


def _batch_function(
    name: str, task: Callable[[Any], Any], work_items: list[Any]
) -> Callable[[Any], Any]:
    def run(batch: dict[str, Any]) -> dict[str, Any]:
        # As bytes, because Ray Data would try to convert the results to Arrow columns. Objects as
        # items of a dataset take three times as long.
        items = (work_items[int(index)] for index in batch["id"])
        results = [cloudpickle.dumps(with_compute_time(_run_task)(task, item)) for item in items]
        return {"id": batch["id"], "result": results}

    run.__name__ = run.__qualname__ = name
    return run


def _run_task(task: Callable[[Any], Any], item: Any) -> Any:
    """Runs a task, returning any TondoError as a value so that Ray does not wrap it and retry."""
    try:
        return task(item)
    except TondoError as error:
        return error


def join_on_ray(
    plan: ServicePlan,
    lake_root: str | Path | LakeLocation,
    spine: pa.Table | str | Path,
    time_column: str = EVENT_TIME,
    *,
    inclusive: bool = False,
    out: str | Path,
    snapshots: dict[str, int] | None = None,
    progress: ProgressCallback | None = None,
    exchange: str = "",
) -> JoinReport:
    """Runs a point-in-time join on the Ray cluster, with the same result as ``join_local``.

    The lake, spine and output must be on a disk that all nodes share. Otherwise, the lake must be
    in object storage, and ``exchange`` is the URL for the tasks' intermediate files.
    """
    return run_join(
        plan,
        IcebergLake(lake_root),
        spine if isinstance(spine, pa.Table) else Path(spine).absolute(),
        Path(out).absolute(),
        RayRunner(f"join:{plan.name}", progress),
        workers=int(ray.cluster_resources().get("CPU", 1)),
        time_column=time_column,
        inclusive=inclusive,
        snapshots=snapshots,
        exchange=exchange,
        always_staged=True,
    )


def silence_ray_data() -> None:
    """Hides Ray Data's progress output, because Tondo shows its own."""
    ray.data.DataContext.get_current().enable_progress_bars = False
    logging.getLogger("ray.data").setLevel(logging.ERROR)
