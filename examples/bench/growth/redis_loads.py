"""Measures loads into Redis: the caller's share of a load on Ray, and refreshes against Feast's."""

from __future__ import annotations

import shutil
import time
from dataclasses import replace
from pathlib import Path
from statistics import mean

import pyarrow.parquet as pq

from tondo.examples.bench.growth.orders import (
    CUT,
    FULL_VIEW,
    ORDERS_PER_YEAR,
    SOURCE,
    append_day,
    append_year,
)
from tondo.examples.bench.local_servers import has_redis, run_redis, start_local_ray
from tondo.examples.bench.processes import run_engine
from tondo.examples.bench.report import Json, run_in_new_process
from tondo.features import col, last
from tondo.features.durations import DAY
from tondo.features.offline.iceberg import IcebergLake
from tondo.features.offline.lake import Condition, source_table_spec
from tondo.features.online.loading.tail_cells import IN_MEMORY_ROWS
from tondo.features.online.materialize import materialize
from tondo.features.online.store import OnlineStore
from tondo.features.system.compute_time import total_worker_time

_FEAST_SCRIPT = Path(__file__).parents[1] / "arms" / "feast_refresh.py"
_CUTS = [CUT + day * DAY for day in range(6)]
_RAY_CPUS = 2
_LATEST_VIEW = replace(
    FULL_VIEW,
    name="latest",
    features={name: last(col(name)) for name in ("amount", "shop", "order_id")},
)


def measure(folder: Path, entities: int, feast_python: str) -> tuple[Json, dict[str, float]]:
    """Uses a temporary server. A figure that cannot be measured is replaced by the reason."""
    if not has_redis():
        return {"redis": "not measured: install redis-server and the extra redis"}, {}
    lake = IcebergLake(folder / "lake")
    lake.create(source_table_spec(SOURCE))
    append_year(lake, entities, 0)
    values: Json = {}
    ratios = {}
    with run_redis(folder) as address:
        if entities * ORDERS_PER_YEAR > IN_MEMORY_ROWS:
            caller_s, tasks_s = run_in_new_process(_load_on_ray, lake, address, folder)
            values |= {
                "redis_caller_cpu_s": round(caller_s, 3),
                "redis_tasks_cpu_s": round(tasks_s, 3),
            }
            ratios["redis_caller_share"] = caller_s / (caller_s + tasks_s)
        else:
            values["redis_on_ray"] = "not measured: a load of this size needs no tasks"
        refresh_s = _refresh(lake, _open_store(address), entities, folder)
        values["redis_refresh_cpu_s"] = round(refresh_s, 3)
        if feast_python:
            feast_s = _refresh_with_feast(lake, address, feast_python, folder)
            values["redis_feast_refresh_cpu_s"] = round(feast_s, 3)
            ratios["redis_refresh_vs_feast"] = refresh_s / feast_s
        else:
            values["redis_feast"] = "not measured: bench.feast_python is not set"
    return values, ratios


def _open_store(address: str) -> OnlineStore:
    from tondo.features.online.redis import RedisOptions, RedisStore, connect

    return RedisStore(connect(RedisOptions(f"redis://{address}", deadline_s=30)))


def _load_on_ray(lake: IcebergLake, address: str, folder: Path) -> tuple[float, float]:
    """Returns the CPU seconds of this process and of the tasks, for the second of two loads."""
    start_local_ray(_RAY_CPUS)
    import ray

    from tondo.features.on_ray.task_runner import TaskRunner

    store, runner = _open_store(address), TaskRunner("materialize")
    for _ in range(2):  # the first load starts the workers and imports modules
        caller_start, tasks_start = time.process_time(), total_worker_time().cpu
        materialize(FULL_VIEW, lake, store, CUT, now=CUT, run=runner, scratch=folder, full=True)
    seconds = time.process_time() - caller_start, total_worker_time().cpu - tasks_start
    ray.shutdown()
    return seconds


def _refresh(lake: IcebergLake, store: OnlineStore, entities: int, folder: Path) -> float:
    """Returns the mean CPU seconds of daily refreshes of three last values."""
    materialize(_LATEST_VIEW, lake, store, CUT, now=CUT, scratch=folder)
    cpu_seconds = []
    for day, cut in enumerate(_CUTS[1:]):
        append_day(lake, entities, day)
        start = time.process_time()
        materialize(_LATEST_VIEW, lake, store, cut, now=cut, scratch=folder)
        cpu_seconds.append(time.process_time() - start)
    return mean(cpu_seconds)


def _refresh_with_feast(lake: IcebergLake, address: str, python: str, folder: Path) -> float:
    """Repeats those refreshes in Feast, on copies of the lake's data files."""
    (folder / "orders").mkdir()
    for file in lake.files(SOURCE.table, where=[Condition("at", "<", CUT)]):
        shutil.copy(file.path, folder / "orders")
    for day, start in enumerate(_CUTS[:-1]):
        where = [Condition("at", ">=", start), Condition("at", "<", start + DAY)]
        pq.write_table(lake.scan(SOURCE.table, where=where), folder / f"day-{day}.parquet")
    command = [python, str(_FEAST_SCRIPT), str(folder), address, *map(str, _CUTS)]
    return float(mean(run_engine("Feast", command)["cpu_s"]))
