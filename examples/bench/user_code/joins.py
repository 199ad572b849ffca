"""Compares batch functions in a join with calling them directly on the same rows.

All arguments are distinct, so the join cannot skip any call. The direct call gets a ready list or
array, and the join starts and ends with Arrow tables. The function's processes are already running.
A join may use several of them, so CPU time is reported beside the elapsed time.
"""

from __future__ import annotations

import re
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
import numpy.typing as npt
import psutil
import pyarrow as pa

import tondo.features as f
from tondo.app.installation.compose import Platform
from tondo.examples.bench.report import Json
from tondo.features.batch.join import join_in_memory
from tondo.features.definitions.library import Library, resolve
from tondo.features.user_code.process_cache import fresh_processes
from tondo.features.values.dtypes import from_arrow, to_arrow

_RUNS = 3
_BROWSER_PATTERN = re.compile(r"(Firefox|Edg|Chrome|Safari)/(\d+)")
_AGENT = "Mozilla/5.0 (X11; Linux x86_64) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/{}.0.{}"


def _browsers(agents: list[str]) -> list[str | None]:
    matches = map(_BROWSER_PATTERN.search, agents)
    return [f"{match[1].lower()} {match[2]}" if match else None for match in matches]


def _nearest_depot_km(longitudes: npt.NDArray[Any]) -> Any:
    distances = np.full(len(longitudes), np.inf)
    for depot in range(-180, 180, 18):
        half_chord = 0.65 * np.abs(np.sin(np.radians(longitudes - depot) / 2))
        distances = np.minimum(distances, 12_742 * np.arcsin(half_chord))
    return distances


def _lengths(texts: list[str]) -> list[int]:
    """Does almost nothing, and so shows the cost of moving rows between processes."""
    return [len(text) for text in texts]


def measure(platform: Platform, folder: Path, size: int) -> tuple[Json, dict[str, float | None]]:
    """Joins ``size`` rows with each function, and reports the fastest of a few runs."""
    agents = [_AGENT.format(90 + row % 40, row) for row in range(size)]
    longitudes = np.random.default_rng(0).uniform(-180, 180, size)
    with fresh_processes():
        cases = {
            "join_text_function": _compare(_browsers, agents, str),
            "join_numpy_function": _compare(_nearest_depot_km, longitudes, float),
            "join_trivial_function": _compare(_lengths, agents, int),
        }
    trivial = cases["join_trivial_function"]
    overhead_ns = round((trivial["join_s"] - trivial["direct_s"]) / size * 1e9)
    ratios: dict[str, float | None] = {}
    for name, case in cases.items():
        ratios[f"{name}_vs_direct"] = case["join_s"] / case["direct_s"]
        ratios[f"{name}_cpu_vs_direct"] = case["join_cpu_s"] / case["direct_cpu_s"]
    return {**cases, "join_overhead_ns_per_row": overhead_ns}, ratios


def _compare(function: Callable[[Any], Any], arguments: Any, result_type: type) -> Json:
    column = pa.array(arguments)
    call = f.function(batch=True, returns=result_type)(function)(f.col("x"))
    view = f.RequestView("bench", request={"x": from_arrow(column.type)}, features={"y": call})
    plan = resolve(Library.from_definitions([view]), "bench:*")
    spine = pa.table({"x": column, "at": pa.array(np.arange(len(column)), to_arrow("time"))})
    join, direct = partial(join_in_memory, plan, {}, spine, "at"), partial(function, arguments)
    pairs = zip(join()["bench__y"].to_pylist(), direct(), strict=True)
    mismatches = sum(1 for joined, expected in pairs if joined != expected)
    join()  # starts any further processes, whose CPU time would otherwise be missed
    seconds = np.min([(*_time(join), *_time(direct)) for _ in range(_RUNS)], axis=0).round(6)
    names = ("join_s", "join_cpu_s", "direct_s", "direct_cpu_s")
    return {**dict(zip(names, seconds.tolist(), strict=True)), "mismatches": mismatches}


def _time(function: Callable[[], Any]) -> tuple[float, float]:
    """Returns a call's elapsed seconds, and the CPU seconds of this process and its children."""
    children = psutil.Process().children()
    children_before = _cpu_seconds(children)
    # psutil counts in clock ticks of 10 ms, which is as long as the shortest direct call.
    own_before, start_time = time.process_time(), time.perf_counter()
    function()
    elapsed_s, own_s = time.perf_counter() - start_time, time.process_time() - own_before
    return elapsed_s, own_s + _cpu_seconds(children) - children_before


def _cpu_seconds(processes: list[psutil.Process]) -> float:
    return sum(sum(process.cpu_times()[:2]) for process in processes if process.is_running())
