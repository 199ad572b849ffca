"""One real platform for all scenarios: up, fed, trained, materialized and served."""

from __future__ import annotations

from collections.abc import Generator, Iterator, Sequence
from contextlib import ExitStack
from datetime import datetime
from itertools import islice
from pathlib import Path

import pyarrow.compute as pc
import pyarrow.parquet as pq
import pytest

from tests.installation import DEPLOYMENT, FAMILY, ROOT, Installation, installed, wait_until
from tests.ports import free_port
from tests.servers.collector import Collector, otlp_collector
from tests.traffic import Body
from tondo.examples.flights.replay import turns

AUTUMN = datetime.fromisoformat("2013-09-01T04:00:00Z")
WINTER = datetime.fromisoformat("2013-12-01T05:00:00Z")
KNOWN_AT = {
    "departures": "reported_at",
    "landings": "reported_at",
    "weather": "published_at",
    "flights": "departed_at",
}
VIEWS = ("carrier_delay", "origin_congestion", "origin_excess", "route_delay", "tail_history",
         "airport_weather")  # fmt: skip
TRAIN = ("train", FAMILY, "--job", "--set", "rounds=12", "--set", "baselines=none")
LOOP = f"""
import sys
import tondo

store, (project, folder) = tondo.open(), sys.argv[1:]
store.apply(project)
for source in {tuple(KNOWN_AT)}:
    store.ingest(source, f"{{folder}}/{{source}}.parquet")
store.train("{FAMILY}", promote=True, rounds=12, baselines="none")
for view in {VIEWS}:
    store.materialize(view, "{WINTER.isoformat()}")
"""
"""From definitions to a model in production, in one process: each takes seconds to start."""
_RUNNING = ExitStack()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_teardown(nextitem: pytest.Item | None) -> Generator[None]:
    """Stops the platform after the last of its tests, which run in a row; even idle it is busy."""
    try:
        return (yield)
    finally:
        if "platform" not in getattr(nextitem, "fixturenames", ()):
            _RUNNING.close()


@pytest.fixture(scope="session")
def autumn(flights_sources: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A quarter of the real flights, so that training is quick: what was known in autumn."""
    folder = tmp_path_factory.mktemp("autumn")
    for name, known_at in KNOWN_AT.items():
        table = pq.read_table(flights_sources / f"{name}.parquet")
        times = table[known_at]
        chosen = pc.and_(pc.greater_equal(times, AUTUMN), pc.less(times, WINTER))
        pq.write_table(table.filter(chosen), folder / f"{name}.parquet")
    return folder


@pytest.fixture(scope="session")
def bodies(flights_sources: Path) -> Sequence[Body]:
    """Real questions, all asked at the first moment after what the online store knows."""
    turned = turns(flights_sources, datetime.fromisoformat("2013-11-29T05:00:00Z"), WINTER)
    asked = (turn.request.body() for turn in turned if turn.request is not None)
    return [{**body, "at": WINTER.isoformat()} for body in islice(asked, 200)]


@pytest.fixture(scope="session")
def collector() -> Iterator[Collector]:
    """Where the platform sends traces of requests that ask for it."""
    with otlp_collector() as started:
        yield started


@pytest.fixture(scope="session")
def platform(
    autumn: Path, collector: Collector, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Installation]:
    """A platform that serves version 1 of the flights model; gone afterwards, come what may.

    Models of the first tier have replicas of their own there; the flights are of the second.
    """
    folder = tmp_path_factory.mktemp("platform")
    settings = {
        "TONDO_SERVING_OWN_TIERS": "1",
        "TONDO_HTTP_API": "on",
        "TONDO_METRICS_PROMETHEUS_URL": f"http://127.0.0.1:{free_port()}",
        "TONDO_TRACES_URL": collector.url,
        "TONDO_TRACES_RATE": "0",
    }
    with _RUNNING:
        installation = _RUNNING.enter_context(installed(folder, **settings))
        installation.tondo("up")
        flights = str(ROOT / "examples" / "flights")
        done = installation.run(installation.python, "-c", LOOP, flights, str(autumn))
        assert done.returncode == 0, done.stderr
        installation.tondo("wait", DEPLOYMENT, "--for", "Steady", "--timeout", "120")
        yield installation


@pytest.fixture(scope="session")
def second(platform: Installation) -> int:
    """The number of a second version, trained otherwise and not promoted."""
    return int(platform.data(*TRAIN, "--local", "--set", "seed=7")["version"])


@pytest.fixture(scope="session")
def third(platform: Installation, second: int) -> int:
    """The number of another version that is not promoted."""
    return int(platform.data(*TRAIN, "--local", "--set", "seed=11")["version"])


@pytest.fixture(scope="session")
def served(platform: Installation) -> int:
    """Version 1, which is champion and served while no test moves the alias."""
    return 1


@pytest.fixture
def movable(platform: Installation, served: int) -> Iterator[None]:
    """For tests that move the alias: it is back on version 1 afterwards, and that is served."""
    yield
    platform.tondo("models", "promote", f"{FAMILY}:{served}")
    platform.tondo("wait", DEPLOYMENT, "--for", "Steady", "--timeout", "60")
    wait_until(lambda: platform.serving() == served, 60, "version 1 is served again")
