"""Profiles a model's memory use and latency."""

from __future__ import annotations

import statistics
from collections.abc import Sequence

import psutil

from tondo.features.system.operating_system import release_memory
from tondo.training.package.columns import PrepareRows
from tondo.training.package.digest import list_files
from tondo.training.package.package import HELD_OUT_FOLDER, Package, load_package
from tondo.training.package.runtimes import Runtime
from tondo.training.package.samples import to_serving_rows

_MAX_COPIES = 32
_TARGET_BYTES = 32 << 20
_MIN_BYTES = 4_096
_PROFILE_ROWS, _PROFILE_BATCHES = 200, 5
_TIME_BUDGET_NS = 500_000_000
"""The time budget for profiling a slow model."""


def measure_resident_bytes(package: Package) -> int:
    """Measures the resident memory of one additional model instance (at least one page).

    Averages over several copies of a small model, because a single one may fit into pages that the
    process already has. Call it in a separate process that has loaded the model before.
    """
    process, copies = psutil.Process(), list[tuple[PrepareRows, Runtime]]()
    release_memory()
    rss_before = rss_after = process.memory_info().rss
    while len(copies) < _MAX_COPIES and rss_after - rss_before < _TARGET_BYTES:
        package_copy = load_package(package.path, package.digest)
        runtime = package_copy.open_runtime()
        package_copy.warm(runtime)
        runtime.load_parts()
        if runtime.is_apart:
            return runtime.process_memory_bytes()
        copies.append((package_copy.prepare, runtime))
        rss_after = process.memory_info().rss
    return max((rss_after - rss_before) // len(copies), _MIN_BYTES)


def profile_package(package: Package) -> dict[str, float]:
    """Measures package size and median CPU time per row (µs), unbatched and batched."""
    rows = to_serving_rows(package.plan, package.samples().slice(0, _PROFILE_ROWS))
    runtime = package.shared_runtime()
    package.warm(runtime)

    def median_us(batches: Sequence[Sequence[tuple[object, ...]]]) -> float:
        durations, profile_start = [], runtime.cpu_time_ns()
        for batch in batches:
            start_ns = runtime.cpu_time_ns()
            runtime.predict(package.prepare(batch))
            end_ns = runtime.cpu_time_ns()
            durations.append((end_ns - start_ns) / len(batch))
            if end_ns - profile_start > _TIME_BUDGET_NS:
                break
        return statistics.median(durations) / 1e3

    held_out = package.path / HELD_OUT_FOLDER  # which serving never loads
    size = sum(f.stat().st_size for f in list_files(package.path) if held_out not in f.parents)
    return {
        "row_us": median_us([[row] for row in rows]),
        "batch_row_us": median_us([rows] * _PROFILE_BATCHES),
        "package_bytes": float(size),
    }
