"""The command behind ``make test``, ``make test-all``, ``make suites`` and ``.ci/run``."""

from __future__ import annotations

import argparse
import fcntl
import os
import shlex
import signal
import sys
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path

from tests.suites.changes import (
    RECORD,
    Checkout,
    CheckoutError,
    Pass,
    read_passes,
    record_pass,
    revoke_pass,
)
from tests.suites.definitions import QUICK, ROOT, Suite, load_suites
from tests.suites.runner import RESULTS, Result, run_suite
from tests.suites.schedule import Budget, candidates

_PROGRESS = f"{RESULTS}/progress.json"
_OVERRIDES = ("EXAMPLES", "PYTEST_ADDOPTS")
"""Environment variables that can make a suite test less."""


def main(arguments: Sequence[str], root: Path = ROOT) -> int:
    """Runs a command, and returns the exit status."""
    try:
        return _dispatch(_parser().parse_args(arguments), root)
    except CheckoutError as error:
        print(error, file=sys.stderr)
        return 2


def _dispatch(options: argparse.Namespace, root: Path) -> int:
    suites = load_suites(root)
    if options.command == "list":
        _print_suites(root, suites)
        return 0
    if not (os.environ.get("WORKERS") or "2").isdecimal():
        raise CheckoutError("WORKERS must be a number. Hint: WORKERS=4")
    if options.command != "run" and (variables := [v for v in _OVERRIDES if os.environ.get(v)]):
        names = " ".join(variables)
        raise CheckoutError(f"{names} could leave tests out of this run. Hint: unset {names}")
    installed = Checkout(root).dependencies()
    if options.command == "ci":
        results = _run_ci(root, suites, installed, options.seconds)
    elif options.command == "all":
        results = _run_all(root, suites, installed, options.resume)
    else:
        if unknown := [name for name in options.suites if name not in (*suites, "affected")]:
            print(f'Suite "{unknown[0]}" not found. Hint: run make suites', file=sys.stderr)
            return 2
        chosen = _choose(root, suites, options.suites)
        results = [_run(root, suite, installed, shlex.split(options.pytest)) for suite in chosen]
    _print_summary(results)
    if any(result.failed for result in results):
        return 1
    if options.command == "all" and (outdated := _not_passed(root, suites)):
        _print_names("No pass is on record for the current files", outdated)
        print("They were flaky, or changed during the run. Hint: make test-all RESUME=1")
        return 1
    return 0


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="python -m tests.suites")
    commands = parser.add_subparsers(dest="command", required=True)
    commands.add_parser("list", help="list the suites in the order in which CI would try them")
    run = commands.add_parser("run", help="run the named suites")
    run.add_argument("suites", nargs="+", help='names of suites, or "affected"')
    run.add_argument("--pytest", default="", help="more arguments for pytest")
    complete = commands.add_parser("all", help="run every suite")
    complete.add_argument("--resume", action="store_true", help="skip those that have passed")
    ci = commands.add_parser("ci", help="run the quick suite, and then as many others as fit")
    ci.add_argument("--seconds", type=float, required=True)
    return parser


def _choose(root: Path, suites: Mapping[str, Suite], names: Iterable[str]) -> list[Suite]:
    chosen = []
    for name in names:
        if name == "affected":
            queue = candidates(suites.values(), Checkout(root), read_passes(root / RECORD))
            chosen += [candidate.suite for candidate in queue if candidate.affected]
        else:
            chosen.append(suites[name])
    return chosen


def _run(
    root: Path, suite: Suite, installed: list[bytes], pytest_arguments: Sequence[str] = ()
) -> Result:
    """Runs a suite. It counts as passed only if all of its tests ran and passed.

    ``installed`` are the dependencies at the start of the command, when make installed them.
    """
    checkout = Checkout(root)
    if checkout.dependencies() != installed:
        raise CheckoutError(
            "Dependencies, C code or suites changed during the run. Hint: run the command again."
        )
    print(f"\n=== {suite.name}: {suite.about}", flush=True)
    with _only_run_of(root, suite):
        return _run_and_record(checkout, suite, pytest_arguments)


@contextmanager
def _only_run_of(root: Path, suite: Suite) -> Iterator[None]:
    """Two runs of a suite would overwrite each other's report and record."""
    (root / RESULTS).mkdir(exist_ok=True)
    with (root / RESULTS / f"{suite.name}.lock").open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise CheckoutError(
                f"{suite.name} is already running in this clone. Hint: wait until it ends."
            ) from None
        yield


def _run_and_record(checkout: Checkout, suite: Suite, pytest_arguments: Sequence[str]) -> Result:
    root = checkout.root
    modified_times, digest = checkout.modified_times(suite), checkout.digest(suite)
    earlier = {record: read_passes(root / record).get(suite.name) for record in _records(suite)}
    for record in earlier:  # the run may be interrupted or killed after a test has failed
        revoke_pass(root / record, suite.name)
    result = run_suite(checkout, suite, pytest_arguments)
    overrides = pytest_arguments or any(map(os.environ.get, _OVERRIDES))
    incomplete = result.skipped or overrides
    if Checkout(root).modified_times(suite) != modified_times:
        print(f"The inputs of {suite.name} changed during the run, so no pass is recorded.")
        incomplete = True
    for record, earlier_pass in earlier.items():
        latest = earlier_pass if incomplete else Pass(digest, round(result.seconds))
        if result.failed or result.flaky:  # again, since Git may have restored the record
            revoke_pass(root / record, suite.name)
        elif latest:
            record_pass(root / record, suite.name, latest)
    return result


def _run_all(
    root: Path, suites: Mapping[str, Suite], installed: list[bytes], resume: bool
) -> list[Result]:
    if not resume:
        (root / _PROGRESS).unlink(missing_ok=True)
    results = []
    for suite in suites.values():
        if earlier := _current_pass(Checkout(root), suite):
            print(f"=== {suite.name}: already passed, in {earlier.seconds} s")
            continue
        results.append(_run(root, suite, installed))
    # CI compares its own time for the quick suite with this one, to see how fast its machine is.
    if (quick := read_passes(root / _PROGRESS).get(QUICK)) and quick.digest:
        record_pass(root / RECORD, QUICK, quick)
    if any(result.failed for result in results):
        print("\nTo run only the suites that have not passed: make test-all RESUME=1")
    return results


def _not_passed(root: Path, suites: Mapping[str, Suite]) -> list[str]:
    """The suites that have not passed in this clone with the files as they are now."""
    checkout = Checkout(root)
    return [name for name, suite in suites.items() if not _current_pass(checkout, suite)]


def _current_pass(checkout: Checkout, suite: Suite) -> Pass | None:
    """The suite's pass with the current files, unless someone has seen it fail since."""
    digest = checkout.digest(suite)
    passes = [read_passes(checkout.root / record).get(suite.name) for record in _records(suite)]
    return passes[0] if all(each and each.digest == digest for each in passes) else None


def _records(suite: Suite) -> list[str]:
    # The quick suite always runs, so an everyday `make test` need not change a tracked file.
    return [_PROGRESS] if suite.name == QUICK else [_PROGRESS, RECORD]


def _run_ci(
    root: Path, suites: Mapping[str, Suite], installed: list[bytes], seconds: float
) -> list[Result]:
    passes = read_passes(root / RECORD)
    queue = candidates(suites.values(), Checkout(root), passes)
    _print_names("Affected", [candidate.suite.name for candidate in queue if candidate.affected])

    budget = Budget(deadline=time.monotonic() + seconds)
    results = []

    def run(suite: Suite) -> None:
        results.append(_run(root, suite, installed))
        if suite.name in passes:
            budget.observe(passes[suite.name].seconds, results[-1].seconds)

    run(suites[QUICK])
    deferred = []
    for candidate in queue:
        # After a failure the verdict is known, so only the affected suites are worth waiting for.
        worth_it = candidate.affected or not any(result.failed for result in results)
        if worth_it and budget.allows(candidate.seconds, time.monotonic()):
            run(candidate.suite)
        else:
            deferred.append(candidate)

    print()
    _print_names("Deferred, although affected", [c.suite.name for c in deferred if c.affected])
    _print_names("Deferred, not affected", [c.suite.name for c in deferred if not c.affected])
    _print_names("Only in make test-all", [s.name for s in suites.values() if s.complete_only])
    for result in results:
        if (result.failed or result.flaky) and result.name != QUICK:
            print(
                f"The next CI run may defer {result.name}, and so pass without a fix. "
                f"Hint: make test SUITE={result.name}"
            )
    return results


def _print_names(label: str, names: Sequence[str]) -> None:
    print(f"{label}: {' '.join(names) or 'none'}", flush=True)


def _print_suites(root: Path, suites: Mapping[str, Suite]) -> None:
    passes = read_passes(root / RECORD)
    queue = candidates(suites.values(), Checkout(root), passes)
    when = {QUICK: "always"}
    when |= {each.suite.name: "affected" if each.affected else "rotation" for each in queue}
    when |= {suite.name: "test-all" for suite in suites.values() if suite.complete_only}
    for name, reason in when.items():
        seconds = f"{passes[name].seconds} s" if name in passes else "?"
        print(f"{name:16} {reason:9} {seconds:>7}  {suites[name].about}")


def _print_summary(results: Sequence[Result]) -> None:
    print()
    for result in results:
        verdict = "FAILED" if result.failed else "passed"
        print(f"{result.name:16} {verdict} {result.seconds:6.0f} s")
        for test in result.failed:
            print(f"    failed: {test}")
        for test in result.flaky:
            print(f"    FLAKY (timed out, then passed alone): {test}")
    counts = {
        "failed": sum(len(result.failed) for result in results),
        "passed": sum(result.passed for result in results),
        "flaky": sum(len(result.flaky) for result in results),
        "skipped": sum(result.skipped for result in results),
    }
    totals = ", ".join(f"{n} {kind}" for kind, n in counts.items() if n or kind == "passed")
    print(f"{totals} in {sum(result.seconds for result in results):.2f}s")


if __name__ == "__main__":
    # Exit by an exception, so that a cancelled run still stops the processes that it started.
    for stop in (signal.SIGTERM, signal.SIGHUP):
        if signal.getsignal(stop) is not signal.SIG_IGN:  # as under nohup
            signal.signal(stop, lambda number, frame: sys.exit(128 + number))
    sys.exit(main(sys.argv[1:]))
