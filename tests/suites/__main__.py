"""The command behind ``make test``, ``make test-all``, ``make suites`` and ``.ci/run``."""

from __future__ import annotations

import argparse
import os
import shlex
import signal
import sys
import time
from collections.abc import Mapping, Sequence
from pathlib import Path

from tests.suites.definitions import QUICK, Suite, load_suites
from tests.suites.records import (
    Attempt,
    Progress,
    clean_commit,
    describe_age,
    read_passes,
    record_pass,
)
from tests.suites.runner import Result, run_suite
from tests.support.paths import ROOT

_ALWAYS_IN_CI = (QUICK, "released")
_OVERRIDES = ("EXAMPLES", "PYTEST_ADDOPTS")
"""Environment variables that can make a suite test less."""


def main(arguments: Sequence[str], root: Path = ROOT) -> int:
    """Runs a command, and returns the exit status."""
    options, suites = _parser().parse_args(arguments), load_suites(root)
    if options.command == "list":
        _print_suites(root, suites)
        return 0
    if options.command == "ci":
        results = _run_ci(root, suites, deadline=time.monotonic() + options.seconds)
    else:
        groups = {name: [suite] for name, suite in suites.items()}
        groups["all"] = list(suites.values())
        groups["regular"] = [suite for suite in suites.values() if not suite.is_long]
        if unknown := [name for name in options.suites if name not in groups]:
            print(f'Suite "{unknown[0]}" not found. Hint: run make suites', file=sys.stderr)
            return 2
        chosen = [suite for name in options.suites for suite in groups[name]]
        if options.pytest or any(map(os.environ.get, _OVERRIDES)):
            results = [run_suite(root, suite, shlex.split(options.pytest)) for suite in chosen]
        else:
            results = _run_and_record(root, chosen, options.resume)
    _print_summary(results)
    return int(any(result.failed for result in results))


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="python -m tests.suites")
    commands = parser.add_subparsers(dest="command", required=True)
    commands.add_parser("list", help="list the suites, and when each last passed")
    run = commands.add_parser("run", help="run the named suites")
    run.add_argument("suites", nargs="+", help='names of suites, "regular" or "all"')
    run.add_argument("--pytest", default="", help="more arguments for pytest")
    run.add_argument("--resume", action="store_true", help="skip the tests that have passed")
    ci = commands.add_parser("ci", help="run as many suites as fit, oldest pass first")
    ci.add_argument("--seconds", type=float, required=True)
    return parser


def _run_and_record(root: Path, suites: Sequence[Suite], resume: bool) -> list[Result]:
    if not resume:
        for suite in suites:
            Progress(root, suite.name).clear()
    results = []
    for suite in suites:
        progress = Progress(root, suite.name)
        if any(attempt.has_passed for attempt in progress.attempts()):
            print(f"=== {suite.name}: already passed")
            continue
        results.append(_attempt(root, suite, progress))
        attempts = progress.attempts()
        # An everyday `make test` should not change a tracked file.
        if not attempts[-1].has_passed or [each.name for each in suites] == [QUICK]:
            continue
        if all(attempt.commit for attempt in attempts):
            record_pass(root, suite.name, attempts[0].commit, sum(a.seconds for a in attempts))
        else:
            print(f"The pass of {suite.name} is not recorded: it ran with uncommitted changes.")
    if any(result.failed for result in results):
        print("\nTo run only the tests that have not passed, add RESUME=1.")
    return results


def _attempt(root: Path, suite: Suite, progress: Progress) -> Result:
    """Runs the tests that have not passed yet. Its progress survives an interruption."""
    attempt, start = Attempt(clean_commit(root)), time.monotonic()
    progress.save(attempts := [*progress.attempts(), attempt])
    try:
        result = run_suite(root, suite, passed_tests=progress.passed_tests)
        attempt.seconds, attempt.has_passed = result.seconds, not (result.failed or result.skipped)
        return result
    finally:
        attempt.seconds = attempt.seconds or time.monotonic() - start
        if clean_commit(root) != attempt.commit:
            attempt.commit = None
        progress.save(attempts)


def _run_ci(root: Path, suites: Mapping[str, Suite], deadline: float) -> list[Result]:
    passes = read_passes(root)
    results = [run_suite(root, suites[name]) for name in _ALWAYS_IN_CI]
    others = [n for n, suite in suites.items() if not suite.is_long and n not in _ALWAYS_IN_CI]
    not_run = dict.fromkeys(others, "it has never passed, so its time is unknown")
    for name in sorted(passes.keys() & others, key=lambda name: (passes[name].time, name)):
        not_run[name] = f"its last pass is {describe_age(root, passes[name])} old"
        has_time = time.monotonic() + passes[name].seconds <= deadline
        if has_time and not any(result.failed for result in results):
            results.append(run_suite(root, suites[name]))
            del not_run[name]
    for name, state in not_run.items():
        print(f"Not run: {name} ({state})")
    return results


def _print_suites(root: Path, suites: Mapping[str, Suite]) -> None:
    passes, row = read_passes(root), "{:16} {:8} {:11} {:18} {:>7}  {}".format
    print(row("suite", "kind", "passed at", "age", "seconds", "contents"))
    for name, suite in suites.items():
        last = passes.get(name)
        state = (last.commit, describe_age(root, last), last.seconds) if last else ("never", "", "")
        print(row(name, "long" if suite.is_long else "regular", *state, suite.about))


def _print_summary(results: Sequence[Result]) -> None:
    print()
    for result in results:
        verdict = "FAILED" if result.failed else "passed"
        print(f"{result.name:16} {verdict} {result.seconds:6.0f} s")
        for test in result.failed:
            print(f"    failed: {test}")
        for test in result.flaky:
            print(f"    FLAKY (timed out, then passed alone): {test}")
    passed = sum(result.passed + len(result.flaky) for result in results)
    failed = sum(len(result.failed) for result in results)
    print(f"{passed} passed, {failed} failed, {sum(r.skipped for r in results)} skipped")


if __name__ == "__main__":
    # Exit by an exception, so that a cancelled run still stops the processes that it started.
    for stop in (signal.SIGTERM, signal.SIGHUP):
        if signal.getsignal(stop) is not signal.SIG_IGN:  # as under nohup
            signal.signal(stop, lambda number, frame: sys.exit(128 + number))
    sys.exit(main(sys.argv[1:]))
