"""Times the public operations through each interface, at a usual size and at ten times that."""

from __future__ import annotations

import sys
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

from tondo.app.installation.compose import Platform
from tondo.examples.bench.breadth.cases import CASES, NOT_TIMED, Case
from tondo.examples.bench.breadth.company import Company, Size
from tondo.examples.bench.breadth.running import RUNNING_CASES
from tondo.examples.bench.breadth.timing import BASELINE, INTERFACES, Timings, time_cases
from tondo.examples.bench.report import Json, build_report, resolve_size, run_in_new_process

ALL_CASES = {**CASES, **RUNNING_CASES}
VIEW_COUNT, GROWTH = 200, 10
_ROWS_PER_VIEW, _MODELS_PER_VIEW = 250, 2.5
_MAX_SLOWDOWN, _MAX_BASELINE_RATIO = 1.5, 3.0
"""The targets: for work that does not grow with the installation, and against a baseline."""
USUAL, MORE_VIEWS, MORE_ROWS = "usual", "ten times the views", "ten times the rows"


def run(platform: Platform, size: int | None = None) -> Json:
    """Runs every case with ``size`` views. Ratios are divided by their targets, worst first."""
    views = resolve_size(size, VIEW_COUNT, 10, "views")
    usual = Size(views, int(views * _MODELS_PER_VIEW), views * _ROWS_PER_VIEW)
    sizes = {
        USUAL: usual,
        MORE_VIEWS: Size(usual.views * GROWTH, usual.models * GROWTH, usual.rows),
        MORE_ROWS: Size(usual.views, usual.models, usual.rows * GROWTH),
    }
    timings: dict[str, Timings] = {}
    for label, each in sizes.items():
        print(f"{label}: {each}", file=sys.stderr)
        names = [name for name, case in ALL_CASES.items() if case.reads_rows or label != MORE_ROWS]
        timings[label] = run_in_new_process(_time_company, each, names)
    return build_report(
        "breadth",
        seed=0,
        baseline="the target of each ratio",
        values={"cpu_ms": timings, "not_timed": NOT_TIMED},
        ratios=dict(sorted(compare(timings, ALL_CASES), key=lambda pair: -pair[1])),
    )


def _time_company(size: Size, names: Sequence[str]) -> Timings:
    # Ray's sockets are in this folder, and their paths are limited to about 100 characters.
    with tempfile.TemporaryDirectory(prefix="tondo-", dir="/tmp") as folder:
        return time_cases(Company(Path(folder), size), {name: ALL_CASES[name] for name in names})


def compare(
    timings: Mapping[str, Timings], cases: Mapping[str, Case]
) -> Iterator[tuple[str, float]]:
    """Yields each ratio of CPU times, divided by its target."""
    for label, by_case in timings.items():
        for name, times in by_case.items():
            may_grow = label == MORE_ROWS or cases[name].reads_all_definitions
            growth = GROWTH if may_grow else _MAX_SLOWDOWN
            for interface in (each for each in INTERFACES if each in times):
                subject, cpu_ms = f"{name}, {interface}, {label}", times[interface]
                if label != USUAL:
                    ratio = cpu_ms / timings[USUAL][name][interface]
                    yield f"{subject} ÷ usual (target {growth})", ratio / growth
                # A baseline runs in this process, so it has no time for starting up.
                if BASELINE in times and interface == "open":
                    target = _MAX_BASELINE_RATIO
                    yield (
                        f"{subject} ÷ baseline (target {target:g})",
                        cpu_ms / times[BASELINE] / target,
                    )
