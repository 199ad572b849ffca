"""Runs one suite in a pytest process of its own, and retries setups of clusters that timed out."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from uuid import uuid4

import psutil

from tests.suites.definitions import Suite
from tests.suites.records import RESULTS

MAX_RETRIED_TESTS = 3
"""More timeouts than this in one suite are not bad luck."""
_FETCH_PAUSES_S = (0, 5, 30)
_MEMORY_FOLDER, _MIN_MEMORY_FOLDER_BYTES = Path("/dev/shm"), 6 << 30
_NOTHING_TO_RUN = "pytest exited with status 5"
_RUN_ID = "TEST_SUITE_RUN"  # not TONDO_*, which test platforms drop from their environment


@dataclass
class Result:
    """The outcome of a suite. ``failed`` names its failed tests, or says why none could run."""

    name: str
    seconds: float = 0.0
    passed: int = 0
    skipped: int = 0
    failed: list[str] = field(default_factory=list)
    flaky: list[str] = field(default_factory=list)


def run_suite(
    root: Path, suite: Suite, pytest_arguments: Sequence[str] = (), passed_tests: Path | None = None
) -> Result:
    """Fetches what a suite needs and runs it. Its times go to ``.test-results/NAME.json``.

    The tests in the file ``passed_tests`` are left out, and those that pass are added to it.
    """
    print(f"\n=== {suite.name}: {suite.about}", flush=True)
    try:
        python = _prepare(root, suite)
    except subprocess.CalledProcessError as error:
        return Result(suite.name, failed=[f"setup failed: {' '.join(error.cmd)}"])
    start = time.monotonic()  # without downloads, which only the first run has
    result = _run_tests(root, suite, python, pytest_arguments, passed_tests)
    result.seconds = time.monotonic() - start
    return result


def _prepare(root: Path, suite: Suite) -> str:
    """Fetches the suite's servers, builds its environment, and returns the Python to use."""
    for server in suite.servers:
        command = [sys.executable, "-m", f"tests.servers.{server}"]
        for pause in _FETCH_PAUSES_S:
            time.sleep(pause)
            fetch = subprocess.run(command, cwd=root, stdout=subprocess.DEVNULL, check=False)
            if fetch.returncode == 0:
                break
        fetch.check_returncode()
    if suite.environment is None:
        return sys.executable
    subprocess.run(["make", "--no-print-directory", suite.environment], cwd=root, check=True)
    return str(root / suite.environment / "bin" / "python")


def _run_tests(
    root: Path, suite: Suite, python: str, extra: Sequence[str], passed_tests: Path | None
) -> Result:
    workers = int(os.environ.get("WORKERS") or suite.workers) if suite.workers > 1 else 1
    parallel = ["-n", str(workers), "--dist=loadgroup", "--no-loadscope-reorder"]
    parallel.append("--max-worker-restart=0")  # a new worker would run the crashing test again
    arguments = [*(parallel if workers > 1 else []), *extra, *suite.paths(root)]
    if passed_tests:
        arguments.append(f"--suite-passed={passed_tests}")
    report = _pytest(root, suite, python, arguments, suite.name)

    failed = report["failed"]
    if passed_tests and passed_tests.exists() and [*failed] == [_NOTHING_TO_RUN]:
        return Result(suite.name)  # an earlier attempt was stopped after its last test
    result = Result(suite.name, passed=report["passed"], skipped=len(report["skipped"]))
    # Extra arguments may name other tests, so a retry could neither keep nor drop them.
    may_retry = len(failed) <= MAX_RETRIED_TESTS and not extra
    for test, failure in failed.items():
        if failure["retryable"] and may_retry:
            print(f"\nRetrying alone, after a timeout: {test}", flush=True)
            retry = _pytest(root, suite, python, [test], f"{suite.name}-retry")
            if not retry["failed"] and retry["passed"]:
                result.flaky.append(test)
                continue
        result.failed.append(test)
    if report["unfinished"]:
        stopped = f"pytest stopped early; tests not run: {report['unfinished']}"
        print(stopped, flush=True)
        result.failed = result.failed or [stopped]
    if not (result.passed or result.failed or result.flaky or result.skipped):
        result.failed.append("no test ran")
    if os.environ.get("CI"):
        result.failed += [f"{test} was skipped" for test in report["skipped"]]
        result.skipped = 0
    return result


def _pytest(root: Path, suite: Suite, python: str, arguments: list[str], name: str) -> Any:
    """Runs pytest and returns its report, which has a failure whenever pytest did not succeed."""
    path = root / RESULTS / f"{name}.json"
    path.parent.mkdir(exist_ok=True)
    path.unlink(missing_ok=True)
    run_id = uuid4().hex
    command = [python, "-m", "pytest", f"--suite={suite.name}", f"--suite-report={path}"]
    environment = {**os.environ, "HYPOTHESIS_PROFILE": suite.examples, _RUN_ID: run_id}
    if suite.workers > 1:  # idle threads of XGBoost and NumPy would spin on another worker's core
        environment = {"OMP_NUM_THREADS": "1", "OPENBLAS_NUM_THREADS": "1", **environment}
    if not suite.on_disk and _has_memory_folder():
        environment.setdefault("TMPDIR", str(_MEMORY_FOLDER))
    try:
        status = subprocess.call([*command, "--durations=5", *arguments], cwd=root, env=environment)
    finally:
        _kill_leftovers(run_id)

    if not path.exists():
        failed = {f"pytest exited with status {status} and no report": {"retryable": False}}
        return {"failed": failed, "passed": 0, "skipped": [], "unfinished": 0}
    report = json.loads(path.read_text())
    # Status 1 means that tests failed. With any other error, some tests may not have run at all.
    if status != 0 and not (status == 1 and report["failed"]):
        report["failed"][f"pytest exited with status {status}"] = {"retryable": False}
    return report


def _has_memory_folder() -> bool:
    """Whether temporary folders can be in memory, where the stores' many syncs cost nothing."""
    if not _MEMORY_FOLDER.is_dir() or os.statvfs(_MEMORY_FOLDER).f_flag & os.ST_NOEXEC:
        return False
    return shutil.disk_usage(_MEMORY_FOLDER).free >= _MIN_MEMORY_FOLDER_BYTES


def _kill_leftovers(run_id: str) -> None:
    """Kills processes that this run left behind, which would slow down all later suites."""
    for process in psutil.process_iter():
        with suppress(psutil.Error, OSError):
            if process.environ().get(_RUN_ID) == run_id:
                process.kill()
