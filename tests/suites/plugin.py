"""The pytest side of a suite: selects its tests, and reports their times and failures."""

from __future__ import annotations

import atexit
import gc
import json
import re
import subprocess
import time
from collections import Counter, defaultdict
from collections.abc import Generator
from pathlib import Path
from typing import Any

import httpx
import pytest

from tests.suites.definitions import DEFINITIONS, LONG_MARKS, QUICK, load_suites, owner
from tests.support.app.installation import WaitTimeout, assert_eventually

_TIMEOUTS = (WaitTimeout, subprocess.TimeoutExpired, httpx.TimeoutException)
_NEVER_RETRIED = (assert_eventually.__name__, "__exit__", pytest.FixtureDef.finish.__name__)
"""Functions that wait for data, or shut down an earlier cluster, which a retry would not repeat."""
_ALLOCATIONS_PER_COLLECTION = 50_000
_ALL_THOROUGH = re.compile(r"^pytestmark = .*mark\.thorough", re.MULTILINE)
_ORPHAN = pytest.StashKey[bool]()
_TIME_LIMIT = pytest.StashKey[object]()
_FIXTURE_SECONDS = pytest.StashKey[Counter[str]]()


def pytest_addoption(parser: pytest.Parser) -> None:
    """Adds the options that the runner passes."""
    parser.addoption("--suite", help="run only the tests of this suite")
    parser.addoption("--suite-report", type=Path, help="write times and failures to this file")
    parser.addoption("--suite-passed", type=Path, help="skip the tests in this file, and add to it")


def pytest_configure(config: pytest.Config) -> None:
    """Tunes the process, and starts the report, which the controller writes for all workers."""
    # A test process holds millions of objects of libraries, which the garbage collector would
    # otherwise scan again and again.
    gc.set_threshold(_ALLOCATIONS_PER_COLLECTION)
    config.stash[_FIXTURE_SECONDS] = Counter()
    path = config.getoption("--suite-report")
    if path and not hasattr(config, "workerinput"):
        config.pluginmanager.register(_Report(path, config.getoption("--suite-passed")))


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Keeps the quick suite from importing files that have only slow tests."""
    if config.getoption("--suite") == QUICK and collection_path.match("test_*.py"):
        return bool(_ALL_THOROUGH.search(collection_path.read_text())) or None
    return None


def pytest_collection_finish() -> None:
    """Exempts the libraries and the tests themselves from garbage collections."""
    gc.freeze()
    atexit.register(gc.unfreeze)  # DuckDB prints every object of its own that was not collected


@pytest.hookimpl(wrapper=True, tryfirst=True)  # around all other hooks
def pytest_collection_modifyitems(
    config: pytest.Config, items: list[pytest.Item]
) -> Generator[None]:
    """Keeps the tests of the chosen suite, once conftest.py has added its marks."""
    yield
    suites = load_suites(config.rootpath)
    chosen = suites[name] if (name := config.getoption("--suite")) else None
    path = config.getoption("--suite-passed")
    passed = set(path.read_text().splitlines()) if path and path.exists() else set()
    kept, dropped = [], []
    for item in items:
        file = item.path.relative_to(config.rootpath).as_posix()
        marks = {mark.name for mark in item.iter_markers()}
        belongs_to = owner(suites.values(), file, marks)
        item.stash[_ORPHAN] = belongs_to is None
        # A test without a suite would never run, so it fails in the one that always does.
        keep = chosen is None or (belongs_to or QUICK) == chosen.name
        keep = keep or (chosen.repeats in marks and LONG_MARKS.isdisjoint(marks))
        keep = keep and _without_group(item.nodeid) not in passed
        (kept if keep else dropped).append(item)
    items[:] = kept
    config.hook.pytest_deselected(items=dropped)


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    """Fails a slow test that belongs to no suite, before its fixtures start."""
    if item.stash[_ORPHAN]:
        message = f"This slow test belongs to no suite. Hint: add its file to one in {DEFINITIONS}."
        pytest.fail(message, pytrace=False)


@pytest.hookimpl(wrapper=True)
def pytest_fixture_setup(
    fixturedef: pytest.FixtureDef[Any], request: pytest.FixtureRequest
) -> Generator[None, Any, Any]:
    """Measures the setup of each fixture."""
    start = time.monotonic()
    try:
        return (yield)
    finally:
        request.config.stash[_FIXTURE_SECONDS][fixturedef.argname] += time.monotonic() - start


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item, call: pytest.CallInfo[None]
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Adds what only the worker knows to the report, which xdist sends to the controller."""
    report = yield
    report.fixture_seconds = dict(item.config.stash[_FIXTURE_SECONDS])
    item.config.stash[_FIXTURE_SECONDS].clear()
    report.retryable = _is_retryable(item, call)
    return report


@pytest.hookimpl(tryfirst=True, optionalhook=True)
def pytest_timeout_set_timer(item: pytest.Item, settings: object) -> None:
    """Remembers the test's time limit, and leaves the timer to pytest-timeout."""
    item.stash[_TIME_LIMIT] = settings


@pytest.hookimpl(wrapper=True)
def pytest_exception_interact(node: pytest.Item | pytest.Collector) -> Generator[None]:
    """Restarts the timer, which pytest-timeout stops at a failure: the teardown may hang too."""
    yield
    if limit := node.stash.get(_TIME_LIMIT, None):
        node.config.hook.pytest_timeout_set_timer(item=node, settings=limit)


def _is_retryable(item: pytest.Item, call: pytest.CallInfo[None]) -> bool:
    """Whether the setup of a cluster test timed out.

    A test that has begun is never retried: it may have lost data, or found a real hang, before it
    timed out, and a clean second attempt would hide that.
    """
    if call.when != "setup" or call.excinfo is None or not item.get_closest_marker("ray"):
        return False
    error, functions = call.excinfo.value, {frame.name for frame in call.excinfo.traceback}
    return (
        isinstance(error, _TIMEOUTS) and _is_timeout(error) and functions.isdisjoint(_NEVER_RETRIED)
    )


def _is_timeout(error: BaseException) -> bool:
    """Whether something took too long, and nothing else had failed before that."""
    causes = [cause for cause in (error.__cause__, error.__context__) if cause is not None]
    # Each layer of a client has its own class, so the name is all that they have in common.
    return "Timeout" in type(error).__name__ and all(map(_is_timeout, causes))


class _Report:
    """Collects the results of a run, and writes them as JSON at its end."""

    def __init__(self, path: Path, passed_tests: Path | None) -> None:
        self._path, self._passed_tests = path, passed_tests
        self._tests: Counter[str] = Counter()
        self._fixtures: Counter[str] = Counter()
        self._retryable: dict[str, bool] = defaultdict(lambda: True)
        self._skipped: set[str] = set()
        self._finished: set[str] = set()

    def pytest_collectreport(self, report: pytest.CollectReport) -> None:
        if report.failed:
            self._retryable[report.nodeid] = False
        elif report.skipped:
            self._skipped.add(report.nodeid)

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        test = _without_group(report.nodeid)
        self._tests[test] += report.duration
        # xdist makes up the report for a crashed worker, without our attributes.
        self._fixtures.update(getattr(report, "fixture_seconds", {}))
        if report.failed:
            self._retryable[test] &= getattr(report, "retryable", False)
        elif report.skipped:
            self._skipped.add(test)
        is_subtest = isinstance(report, pytest.SubtestReport)
        if (report.when == "call" and not is_subtest) or not report.passed:
            self._finished.add(test)
        has_passed = test in self._finished and not (
            test in self._retryable or test in self._skipped
        )
        if report.when == "teardown" and has_passed and self._passed_tests:
            with self._passed_tests.open("a") as file:
                print(test, file=file)

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        content = {
            "failed": {test: {"retryable": value} for test, value in self._retryable.items()},
            "passed": len(self._finished - self._skipped - self._retryable.keys()),
            "skipped": sorted(self._skipped - self._retryable.keys()),
            "unfinished": max(0, session.testscollected - len(self._finished)),
            "fixtures": {name: round(s, 3) for name, s in self._fixtures.most_common()},
            "tests": {test: round(s, 3) for test, s in self._tests.most_common()},
        }
        self._path.write_text(json.dumps(content, indent=1))


def _without_group(nodeid: str) -> str:
    """Removes the ``@group`` that xdist appends, and leaves an ``@`` in a parameter alone."""
    test, at, group = nodeid.rpartition("@")
    return test if at and "]" not in group else nodeid
