"""Measures the CPU time of a call, in all processes that work for it."""

from __future__ import annotations

import shlex
import sys
import time
import warnings
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from functools import partial
from itertools import groupby

import tondo
from tondo.app.client.store import Store
from tondo.app.installation.compose import platform_at
from tondo.examples.bench.breadth.cases import Case
from tondo.examples.bench.breadth.company import Company
from tondo.examples.bench.breadth.running import RUNNING_CASES, run_platform
from tondo.examples.bench.control_api import run_control_api
from tondo.examples.bench.cpu import descendants_cpu_seconds, machine_cpu_seconds
from tondo.examples.bench.sandbox import create_sandbox

INTERFACES, BASELINE = ("open", "connect", "command"), "baseline"
_MIN_S = 0.3
"""Quick calls are repeated for this long, since other processes' times are in steps of 10 ms."""
_TICK_S, _MAX_REPEATED_S = 0.01, 15

type Timings = dict[str, dict[str, float]]
"""CPU milliseconds, by case and interface."""


def time_cases(company: Company, cases: Mapping[str, Case]) -> Timings:
    """Times each case through the interfaces that have it, and its baseline."""
    timings: Timings = {}
    sandbox, platform = create_sandbox(company.home.parent), platform_at(company.home)
    key = platform.keys().create("bench", role="operator")
    run_command = partial(_run_command, sandbox.run)
    for needs_platform, names in groupby(cases, RUNNING_CASES.__contains__):
        with ExitStack() as stack:
            stack.enter_context(warnings.catch_warnings(action="ignore"))
            if needs_platform:
                url = stack.enter_context(run_platform(company, sandbox))
            else:
                url, _ = stack.enter_context(run_control_api(platform))
            stores = {"open": company.store, "connect": tondo.connect(url, key, project="bench")}
            for name in names:
                calls = _calls(cases[name], stores, run_command)
                timings[name] = {
                    interface: _cpu_ms(company, cases[name], call, interface)
                    for interface, call in calls.items()
                }
                print(f"  {name}: {timings[name]}", file=sys.stderr)
    return timings


def _calls(
    case: Case, stores: Mapping[str, Store], run_command: Callable[[str, Company], None]
) -> dict[str, Callable[[Company], object]]:
    calls: dict[str, Callable[[Company], object]] = {
        interface: partial(case.call, store)
        for interface, store in stores.items()
        if case.call and (interface == "open" or not case.is_local)
    }
    if case.command:
        calls["command"] = partial(run_command, case.command)
    if case.baseline:
        calls[BASELINE] = case.baseline
    return calls


def _run_command(run: Callable[..., str], command: str, company: Company) -> None:
    words = shlex.split(command.format(c=company))
    run("tondo.app.cli", *words, subfolder=company.project.name)


def _cpu_ms(
    company: Company, case: Case, call: Callable[[Company], object], interface: str
) -> float:
    """Returns a call's mean CPU time. A process's first call is left out, unless it is slow."""

    def measure(min_s: float) -> float:
        company.advance()
        if case.prepare:
            case.prepare(company)
        with _cpu_meter(interface) as seconds:
            start, count = time.monotonic(), 1
            call(company)
            while not case.prepare and time.monotonic() - start < min_s:
                company.advance()
                call(company)
                count += 1
        # The machine's total may not have advanced by a whole tick, and ratios divide by this.
        return (round(sum(seconds), 6) or _TICK_S) / count

    first_s = measure(0)
    is_repeated = interface != "command" and first_s < _MAX_REPEATED_S
    return round(1_000 * (measure(_MIN_S) if is_repeated else first_s), 2)


@contextmanager
def _cpu_meter(interface: str) -> Iterator[list[float]]:
    """Yields a list that gets the CPU seconds of the block, in parts."""
    # The control API detaches its workers, so only the machine's total includes them.
    meters = (
        [machine_cpu_seconds]
        if interface == "connect"
        else [descendants_cpu_seconds, time.process_time]
    )
    starts, seconds = [meter() for meter in meters], list[float]()
    yield seconds
    seconds += (meter() - start for meter, start in reversed([*zip(meters, starts, strict=True)]))
