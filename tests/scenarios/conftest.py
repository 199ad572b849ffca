"""A real platform that scenarios share. It serves the model of a small shop.

Tests that kill, restart or overload it have the mark ``disruptive``, and never share a platform
with the other tests.
"""

from __future__ import annotations

import shutil
from collections.abc import Generator, Iterator, Sequence
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

import pytest

from tests.scenarios.support import RECOVERY_S, is_healthy, serving
from tests.servers.collector import Collector, otlp_collector
from tests.support.app.installation import Installation, WaitTimeout, installed, wait_until
from tests.support.app.shop import (
    FAMILY,
    PROJECT,
    Body,
    prepare_home,
    request_bodies,
    write_project,
)
from tests.support.make import make
from tests.support.ports import free_port


class SharedPlatform:
    """Keeps at most one platform running from test to test."""

    def __init__(self) -> None:
        self._cleanup = ExitStack()
        self._installation: Installation | None = None
        self._is_for_disruptive_tests = False
        self.has_seen_failure = False

    def reusable(self, body: Body, *, is_disruptive: bool) -> Installation | None:
        """The running platform, if it is for this kind of test and still works.

        After a disruptive or a failed test, it must become healthy again in time.
        """
        installation = self._installation
        if installation is None or is_disruptive != self._is_for_disruptive_tests:
            return None
        if is_disruptive or self.has_seen_failure:
            try:
                _wait_until_healthy(installation, body)
            except WaitTimeout:
                return None
        self.has_seen_failure = False
        return installation

    def start(
        self, folder: Path, traces_url: str, body: Body, *, is_disruptive: bool
    ) -> Installation:
        """Replaces the running platform with a new one for the project in ``folder``."""
        self.stop()
        settings = {
            "TONDO_SERVING_OWN_TIERS": "1",  # the shop is of tier 2
            "TONDO_SERVING_MIN_FREE_CORES": "0",  # scaling must not depend on what else runs
            "TONDO_HTTP_API": "on",
            "TONDO_METRICS_PROMETHEUS_URL": f"http://127.0.0.1:{free_port()}",
            "TONDO_TRACES_URL": traces_url,
            "TONDO_TRACES_RATE": "0",
        }
        empty = self._cleanup.enter_context(installed(folder.parent, **settings))
        installation = replace(empty, folder=folder)
        prepare_home(installation)
        installation.tondo("up")
        _wait_until_healthy(installation, body)
        self._installation, self._is_for_disruptive_tests = installation, is_disruptive
        return installation

    def stop(self) -> None:
        """Stops the platform, if one is running."""
        self._installation, self.has_seen_failure = None, False
        self._cleanup.close()


def _wait_until_healthy(installation: Installation, body: Body) -> None:
    wait_until(lambda: is_healthy(installation, body), RECOVERY_S, "the platform is healthy")


_SHARED = SharedPlatform()


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Runs disruptive tests in a row, so that one platform is enough for them."""
    items.sort(key=_is_disruptive)


def pytest_runtest_logreport(report: pytest.TestReport) -> None:
    """Has the platform checked before the next test if this one failed."""
    _SHARED.has_seen_failure |= report.failed


@pytest.hookimpl(wrapper=True)
def pytest_runtest_teardown(nextitem: pytest.Item | None) -> Generator[None]:
    """Stops the platform unless the next test uses it, so that no other cluster runs beside it."""
    try:
        return (yield)
    finally:
        if "platform" not in getattr(nextitem, "fixturenames", ()):
            _SHARED.stop()


def _is_disruptive(item: pytest.Item) -> bool:
    return item.get_closest_marker("disruptive") is not None


@pytest.fixture(scope="session")
def dist(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The folder that ``make dist`` fills."""
    folder = tmp_path_factory.mktemp("dist")
    make("dist", f"OUT={folder}")
    return folder


@pytest.fixture(scope="session")
def wheel(dist: Path) -> Path:
    """Tondo's wheel, which is built from the source distribution."""
    (built,) = dist.glob("tondo-*.whl")
    return built


@pytest.fixture(scope="session")
def shop_project(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The shop's project, of which each platform gets a copy."""
    folder = tmp_path_factory.mktemp("project") / PROJECT
    write_project(folder)
    return folder


@pytest.fixture(scope="session")
def bodies(shop_project: Path) -> Sequence[Body]:
    """Prediction requests for known customers."""
    return request_bodies(shop_project)


@pytest.fixture(scope="session")
def collector() -> Iterator[Collector]:
    """Receives the traces of requests that ask to be traced."""
    with otlp_collector() as started:
        yield started
        _SHARED.stop()  # after Ctrl-C, the last test has no teardown


@pytest.fixture
def platform(
    request: pytest.FixtureRequest,
    shop_project: Path,
    bodies: Sequence[Body],
    collector: Collector,
    tmp_path_factory: pytest.TempPathFactory,
) -> Installation:
    """A healthy platform that serves version 1; commands run in the shop's project folder.

    The platform of the previous test is reused if it is healthy, and replaced otherwise.
    """
    assert not request.node.get_closest_marker("cluster"), "two clusters must not run at once"
    is_disruptive = _is_disruptive(request.node)
    if installation := _SHARED.reusable(bodies[0], is_disruptive=is_disruptive):
        return installation
    folder = shutil.copytree(shop_project, tmp_path_factory.mktemp("platform") / PROJECT)
    return _SHARED.start(folder, collector.url, bodies[0], is_disruptive=is_disruptive)


@pytest.fixture
def served(platform: Installation) -> int:
    """Version 1, which is the champion at the start of every test."""
    return 1


@pytest.fixture
def second(platform: Installation) -> int:
    """A version that is not promoted, and predicts differently."""
    return 2


@pytest.fixture
def third(platform: Installation) -> int:
    """A version that no replica has loaded."""
    return 3


@pytest.fixture
def movable(platform: Installation, served: int) -> Iterator[None]:
    """For tests that move the alias: moves it back, and waits until version 1 is served."""
    yield
    platform.api.promote(f"{FAMILY}:{served}")
    wait_until(lambda: serving(platform) == served, 60, "version 1 is served again")


@pytest.fixture
def training_job(platform: Installation) -> str:
    """The id of a training's Ray job, which was stopped right away to save time."""
    job = f"train-{platform.api.start_training(FAMILY, {})}"
    with platform.client() as client:
        client.post(f"/api/jobs/{job}/stop").raise_for_status()
    return job
