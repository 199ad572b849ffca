"""What all tests share: a home, a way to run ``tondo``, one Ray for who needs it, real flights."""

from __future__ import annotations

import fcntl
import json
import os
import signal
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from enum import IntEnum, auto
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, Any
from uuid import uuid4

import pytest
from hypothesis import HealthCheck, settings
from hypothesis.database import DirectoryBasedExampleDatabase
from hypothesis.internal.conjecture import providers

if TYPE_CHECKING:
    from tests.servers.pgbouncer import Pooler
    from tests.servers.postgres import PostgresServer
    from tests.servers.storage import StorageServer
    from tondo.training.gallery.database import Database

pytest.register_assert_rewrite("tests.support")
pytest_plugins = [
    "tests.support.offline",
    "tests.suites.plugin",
    "tests.support.forked_checks",
    "tests.support.result_types",
]

ROOT = Path(__file__).resolve().parent.parent

SERVERS = {"cassandra", "kafka", "redis"}
"""Marks of tests that need a server, as do those that ask for one of these:"""
SERVER_FIXTURES = {"place_on_servers", "pooled", "postgres", "storage"}

# Only the fuzz suite looks for new examples; all other runs have the same ones.
_REPEATABLE = {
    "deadline": None,
    "suppress_health_check": [HealthCheck.too_slow],
    "derandomize": True,
}
settings.register_profile("quick", max_examples=10, **_REPEATABLE)
settings.register_profile("all", max_examples=25, **_REPEATABLE)
settings.register_profile(
    "fresh",
    max_examples=int(os.environ.get("EXAMPLES", "50")),
    deadline=None,
    suppress_health_check=[HealthCheck.too_slow],
    # These two defaults change when CI is set. Without a database, the next run would forget a
    # counterexample, and could pass without a fix.
    derandomize=False,
    database=DirectoryBasedExampleDatabase(ROOT / ".hypothesis" / "examples"),
    print_blob=True,
)
settings.load_profile(os.environ.get("HYPOTHESIS_PROFILE", "quick"))
if settings.default.derandomize:
    # Hypothesis also tries constants of the modules that are loaded. These depend on which tests
    # ran before, and reading a thousand modules for them takes half a minute.
    providers._get_local_constants = lambda: providers._local_constants


@pytest.hookimpl(tryfirst=True)  # before xdist reads the groups, and before -m reads the marks
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Adds the marks that follow from a test's fixtures, and orders the tests.

    Two clusters at once starve each other on a small machine. So all tests that need one form a
    single group, which one worker runs while the others take the rest. Each other file also stays
    with one worker, so that its fixtures are built once.
    """
    for item in items:
        stage = _stage(item)
        shares_a_cluster = stage in (Stage.SHARED_RAY, Stage.SHARED_PLATFORM)
        if shares_a_cluster or _needs_a_server(item) or _is_further_case(item):
            item.add_marker(pytest.mark.thorough)
        if stage in (Stage.OWN_CLUSTER, Stage.SHARED_RAY, Stage.SHARED_PLATFORM):
            item.add_marker(pytest.mark.ray)
        if stage <= Stage.SHARED_PLATFORM:
            item.add_marker(pytest.mark.xdist_group("clusters"))
        elif _folder(item) == "architecture":
            item.add_marker(pytest.mark.xdist_group("architecture"))
        else:
            item.add_marker(pytest.mark.xdist_group(f"{item.path.parent.name}-{item.path.stem}"))
    items.sort(key=_stage)


def pytest_runtest_logreport(report: pytest.TestReport) -> None:
    """Shows a failure at once, so that a run which never ends says what went wrong."""
    if report.failed and "PYTEST_XDIST_WORKER" not in os.environ:
        print(f"\n{report.nodeid} failed ({report.when}, {report.duration:.0f} s)")
        print(*report.longreprtext.splitlines()[-40:], sep="\n", flush=True)


class Stage(IntEnum):
    """The order of tests. Each shared cluster has stopped before the next one starts."""

    OWN_CLUSTER = auto()
    CASSANDRA = auto()
    SHARED_RAY = auto()
    SHARED_PLATFORM = auto()
    INTEGRATION = auto()
    OTHER = auto()


def _stage(item: pytest.Item) -> Stage:
    fixtures = getattr(item, "fixturenames", ())
    if item.get_closest_marker("cluster"):
        return Stage.OWN_CLUSTER
    if item.get_closest_marker("cassandra"):
        return Stage.CASSANDRA
    if "ray_session" in fixtures:
        return Stage.SHARED_RAY
    if "platform" in fixtures and _folder(item) == "scenarios":
        return Stage.SHARED_PLATFORM
    return Stage.INTEGRATION if _folder(item) == "integration" else Stage.OTHER


def _is_further_case(item: pytest.Item) -> bool:
    is_sampled = item.get_closest_marker("sampled") and hasattr(item, "callspec")
    return bool(is_sampled) and any(item.callspec.indices.values())


def _needs_a_server(item: pytest.Item) -> bool:
    marks = {mark.name for mark in item.iter_markers()}
    return bool(marks & SERVERS or SERVER_FIXTURES & set(getattr(item, "fixturenames", ())))


def _folder(item: pytest.Item) -> str:
    return item.path.relative_to(ROOT / "tests").parts[0]


@pytest.fixture(autouse=True)
def tondo_home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """An empty TONDO_HOME for every test, so that none can reach the user's own."""
    home = tmp_path / "home"
    monkeypatch.setenv("TONDO_HOME", str(home))
    return home


@pytest.fixture(autouse=True, scope="session")
def _ray_token():
    """Ray's clients need one even for a stand-in dashboard, and a new machine has none."""
    from tondo.features.system.ray_token import ensure_private_token

    ensure_private_token()


@pytest.fixture(autouse=True)
def _repeated_findings(monkeypatch: pytest.MonkeyPatch) -> None:
    """Commands in this process print a finding each time, so that tests see which ones have it."""
    from tondo.app.terminal.finding_history import FindingHistory

    monkeypatch.setattr(FindingHistory, "is_repeat", lambda *_: False)


@pytest.fixture
def reported() -> Iterator[list[Any]]:
    """The findings that are reported outside of commands."""
    from tondo.features.findings.reporting import collected_findings

    token = collected_findings.set(findings := [])
    yield findings
    collected_findings.reset(token)


@pytest.fixture(scope="session", autouse=True)
def _shared_tls_contexts() -> Iterator[None]:
    """httpx loads all root certificates for each new client, even one for plain HTTP."""
    from httpx._transports import default

    create, contexts = default.create_ssl_context, {}

    def create_once(**options: Any) -> Any:
        key = (*options.items(), os.environ.get("SSL_CERT_FILE"), os.environ.get("SSL_CERT_DIR"))
        return contexts.get(key) or contexts.setdefault(key, create(**options))

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(default, "create_ssl_context", create_once)
        yield


@pytest.fixture(scope="session")
def postgres() -> Iterator[PostgresServer]:
    """A PostgreSQL that tests share; each creates databases of its own."""
    from tests.servers.postgres import postgres_server

    with postgres_server() as server:
        yield server


@pytest.fixture(scope="session")
def pooled(postgres: PostgresServer) -> Iterator[Callable[[str], Pooler]]:
    """PgBouncers in front of it, one for each pool mode."""
    from tests.servers.pgbouncer import pooler

    with ExitStack() as running:
        yield cache(lambda mode: running.enter_context(pooler(postgres, mode)))


MakeDatabase = Callable[[str], "Database"]


@pytest.fixture
def make_database(request: pytest.FixtureRequest, tmp_path: Path) -> MakeDatabase:
    """Makes an empty database for a store, of the kind ``sqlite``, ``postgres`` or ``pooled``."""
    from tondo.app.installation.postgres import PostgresSchema
    from tondo.training.gallery.database_file import SqliteFile

    def make(kind: str) -> Database:
        if kind == "sqlite":
            return SqliteFile(tmp_path / "store" / "store.db")
        server = request.getfixturevalue("postgres")
        if kind == "pooled":
            server = request.getfixturevalue("pooled")("session")
        return PostgresSchema(server.url, f"store_{uuid4().hex}", takeover_s=0.2)

    return make


_SERVERS = [pytest.param(kind, marks=pytest.mark.thorough) for kind in ("postgres", "pooled")]


@pytest.fixture(params=["sqlite", *_SERVERS])
def database(request: pytest.FixtureRequest, make_database: MakeDatabase) -> Database:
    """An empty database for a store, of each kind."""
    return make_database(request.param)


@pytest.fixture(scope="session")
def storage(tmp_path_factory: pytest.TempPathFactory) -> Iterator[StorageServer]:
    """One object storage for all tests; each makes a bucket of its own."""
    from tests.servers.storage import storage_server

    with storage_server(tmp_path_factory.mktemp("storage")) as server:
        yield server


@pytest.fixture
def ctrl_c() -> Iterator[None]:
    """Lets this process and its children receive Ctrl-C, which background jobs of shells ignore."""
    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    yield
    signal.signal(signal.SIGINT, before)


@dataclass(frozen=True)
class Ran:
    """What one run of the command line said, and its exit code."""

    code: int
    out: str
    err: str

    @property
    def data(self) -> Any:
        """The JSON on standard output."""
        return json.loads(self.out)


Tondo = Callable[..., Ran]


@pytest.fixture
def tondo(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> Tondo:
    """Runs ``tondo`` in this process, in an empty folder, as a script would."""
    from tondo.app.cli import run

    folder = tmp_path / "elsewhere"
    folder.mkdir()
    monkeypatch.chdir(folder)

    def runs(*arguments: object) -> Ran:
        capsys.readouterr()
        code = run([str(argument) for argument in arguments])
        said = capsys.readouterr()
        return Ran(code, said.out, said.err)

    return runs


@pytest.fixture(scope="session")
def flights_sources(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A folder with the example's four Parquet files, made once for all workers."""
    from tondo.examples.flights.prepare import write_sources

    shared = tmp_path_factory.getbasetemp()
    if "PYTEST_XDIST_WORKER" in os.environ:
        shared = shared.parent
    folder = shared / "flights"
    with (shared / "flights.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (folder / "complete").exists():
            write_sources(folder)
            (folder / "complete").touch()
    return folder
