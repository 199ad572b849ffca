"""A platform on several machines that share nothing but servers."""

from __future__ import annotations

import os
import sys
import tempfile
from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager
from datetime import UTC, datetime
from pathlib import Path

import httpx

from tests.servers.cassandra import cassandra_nodes
from tests.servers.kafka import kafka_server
from tests.servers.postgres import postgres_server
from tests.servers.process import ServerProcess
from tests.servers.redis import redis_server
from tests.servers.storage import storage_server
from tests.support.app.machines import GATEWAY, Machine, cpu_priority, network
from tests.support.app.shop import Body
from tests.support.offline import OFFLINE_ENV
from tests.support.paths import ROOT
from tondo.serving.environment import MULTI_NODE_ENV, serve_environment

_BIN = Path(sys.executable).parent
_RAY_PORT = 6379
_JOIN_SECONDS = 300
_AGAIN = 'until "$0" "$@"; do sleep 1; done'
"""What a service manager does. Ray gives up if it takes longer than half a minute to start."""
_COMMAND_SECONDS = 900
_CPUS = 3
"""Enough for a replica and a training of the example on each machine."""
_REQUEST_TIMEOUT_S = 20
_MEMORY = 150_000_000
Servers = Callable[[Path], AbstractContextManager[dict[str, str]]]
VISITS_SOURCE = """
visits = f.Source(
    "visits",
    table="lake.visits",
    stream="visits",
    event_time="visited_at",
    event_id="visit_id",
    schema={"visit_id": str, "visited_at": datetime},
)
"""
LIST_IDS = """
import sys
from tondo.app.installation.compose import open_platform
table, column, start = sys.argv[1:]
ids = open_platform().lake().scan(table, columns=[column])[0].to_pylist()
print(*(one for one in ids if one.startswith(start)))
"""


def orders() -> Sequence[Body]:
    """Requests for orders of the project's customers."""
    return [
        {"entities": {"customer_id": f"c{n}"}, "request": {"amount": 5.0 * n, "items": 1 + n % 5}}
        for n in range(1, 50)
    ]


def visit(shop: str, number: int) -> dict[str, str]:
    """A visit just now."""
    return {"visit_id": f"{shop}-{number}", "visited_at": datetime.now(UTC).isoformat()}


@contextmanager
def few_servers(folder: Path) -> Iterator[dict[str, str]]:
    """The fewest servers that will do; yields the variables by which a platform finds them."""
    with ExitStack() as running:
        for name in ("storage", "redis"):
            (folder / name).mkdir()
        storage = running.enter_context(storage_server(folder / "storage", GATEWAY))
        redis = running.enter_context(redis_server(folder / "redis", address=GATEWAY))
        postgres = running.enter_context(postgres_server(GATEWAY))
        yield storage.environment | {
            "RAY_REDIS_ADDRESS": f"{redis.address}:{redis.port}",
            "TONDO_STORAGE_URL": f"{storage.bucket('company')}/tondo",
            "TONDO_STATE_URL": postgres.database("tondo"),
            "TONDO_ONLINE_STORE": "redis",
            "TONDO_ONLINE_REDIS_URL": redis.url,
            "TONDO_STREAM_LOG": "redis",
            "TONDO_STREAM_REDIS_URL": redis.url,
        }


@contextmanager
def all_servers(folder: Path) -> Iterator[dict[str, str]]:
    """The same with Kafka and Cassandra."""
    with ExitStack() as running:
        for name in ("kafka", "cassandra"):
            (folder / name).mkdir()
        variables = running.enter_context(few_servers(folder))
        kafka = running.enter_context(kafka_server(folder / "kafka", GATEWAY))
        cassandra = running.enter_context(cassandra_nodes(folder / "cassandra", first=GATEWAY))[0]
        yield variables | {
            "TONDO_ONLINE_STORE": "cassandra",
            "TONDO_ONLINE_CASSANDRA_CONTACT_POINTS": cassandra.address,
            "TONDO_ONLINE_CASSANDRA_PORT": str(cassandra.port),
            "TONDO_ONLINE_CASSANDRA_REPLICATION": "1",
            "TONDO_STREAM_LOG": "kafka",
            "TONDO_STREAM_KAFKA_SERVERS": kafka.servers,
            "TONDO_STREAM_KAFKA_REPLICATION": "1",
        }


class Company:
    """Machines with Ray, of which the first has its head, and may get the home of the platform."""

    def __init__(self, folder: Path, variables: Mapping[str, str], size: int) -> None:
        self.disk = folder / "disk"
        self.disk.mkdir()
        self._folder = folder
        token = folder / "token"
        token.write_text("a" * 43)
        token.chmod(0o600)
        self.environment = dict(variables) | {
            "PATH": f"{_BIN}{os.pathsep}{os.environ['PATH']}",
            "PYTHONPATH": str(ROOT),
            "HOME": str(self.disk),
            "TMPDIR": str(self.disk),
            "TONDO_HOME": str(self.disk / "tondo"),
            "TONDO_HTTP_HOST": "0.0.0.0",
            "TONDO_TLS_PROXY": "true",  # the launcher's and the chart's drills use TLS
            "TONDO_SERVING_REPLICAS": str(size - 1),
            "RAY_AUTH_MODE": "token",
            "RAY_AUTH_TOKEN_PATH": str(token),
            **OFFLINE_ENV,
            **MULTI_NODE_ENV,
            # HAProxy allows 97 characters for the path of a socket, of which Ray takes 68.
            **serve_environment(str(self.disk / "ha")),
        }
        self.machines = [Machine(n, self.disk, folder / f"machine-{n}.log") for n in range(size)]
        self._key, self._clients = "", 0
        self.head = f"{self.machines[0].address}:{_RAY_PORT}"

    def start_ray(self) -> None:
        """Starts Ray on all machines: first its head, then the others at the same time."""
        self._launch_ray(0)()
        for started in [self._launch_ray(number) for number in range(1, len(self.machines))]:
            started()

    def join(self, number: int) -> None:
        """Starts a machine with an empty disk, and Ray on it."""
        self.machines[number].start()
        self._launch_ray(number)()

    def _launch_ray(self, number: int) -> Callable[[], None]:
        """Starts Ray on a machine; returns what waits until it runs."""
        machine = self.machines[number]
        options = (
            ["--head", f"--port={_RAY_PORT}", "--dashboard-host=127.0.0.1"]
            if number == 0
            else [f"--address={self.head}"]
        )
        command = [
            *(str(_BIN / "ray"), "start"),
            *(*options, f"--node-ip-address={machine.address}", f"--temp-dir={self.disk}/ray"),
            # As in cluster.yaml, the head has only control processes.
            *(
                f"--num-cpus={_CPUS if number else 0}",
                f"--object-store-memory={_MEMORY}",
                "--metrics-export-port=8080",
            ),
            "--block",
        ]
        given = self.environment | {"RAY_external_storage_namespace": "tondo"}
        if number:
            given.pop("RAY_REDIS_ADDRESS")
        log = self._folder / f"ray-{number}.log"
        seen = log.stat().st_size if log.exists() else 0
        variables = [f"{name}={value}" for name, value in given.items()]
        again = ["env", "-i", *variables, "sh", "-c", _AGAIN, *command]
        ray = ServerProcess(machine.entering(*again), log, self._folder)
        ray.launch()

        def wait() -> None:
            with cpu_priority(ray.pid):
                ray.wait(lambda: b"Ray runtime started" in log.read_bytes()[seen:], _JOIN_SECONDS)

        return wait

    def run(self, number: int, *command: str, **variables: str) -> str:
        """What a command says on a machine, where it must succeed."""
        given = {k: v for k, v in self.environment.items() if k != "RAY_REDIS_ADDRESS"} | variables
        done = self.machines[number].run(*command, environment=given, timeout=_COMMAND_SECONDS)
        assert done.returncode == 0, f"{command}\n{done.stdout}\n{done.stderr}"
        return done.stdout

    def that_runs(self, title: str) -> int | None:
        """The number of a machine with a process whose title contains this."""
        return next((n for n, machine in enumerate(self.machines) if machine.runs(title)), None)

    def cut_power(self, number: int) -> None:
        """Ends a machine at once."""
        self.machines[number].cut_power()

    def client(self, *, safe: bool = True) -> httpx.Client:
        """A connection to whichever machine answers, with the operator's key; see Anywhere."""
        if not self._key:
            home = self.machines[0].root() / "tondo"
            self._key = (home / "keys" / "operator").read_text().strip()
        self._clients += 1
        addresses = deque(machine.address for machine in self.machines)
        addresses.rotate(self._clients)
        return httpx.Client(
            base_url="http://anywhere:8000",
            headers={"Authorization": f"Bearer {self._key}"},
            timeout=httpx.Timeout(_REQUEST_TIMEOUT_S, connect=1),
            transport=Anywhere(addresses, safe),
        )


class Anywhere(httpx.BaseTransport):
    """Sends requests to one of some machines, and to the next one if it cannot be reached.

    Those that are ``safe`` to repeat are also repeated if there was no answer.
    """

    def __init__(self, addresses: deque[str], safe: bool) -> None:
        self._left = addresses
        self._unsure = httpx.TransportError if safe else httpx.ConnectError
        self._transport = httpx.HTTPTransport()

    def handle_request(self, request: httpx.Request) -> httpx.Response:
        """The first answer; see BaseTransport."""
        for _ in range(len(self._left)):
            request.url = request.url.copy_with(host=self._left[0])
            try:
                return self._transport.handle_request(request)
            except (httpx.ConnectError, httpx.ConnectTimeout, self._unsure) as error:
                self._left.rotate(-1)
                last = error
        raise last


@contextmanager
def company(size: int, servers: Servers, **settings: str) -> Iterator[Company]:
    """Running machines, still without Ray, and everything that they share.

    ``settings`` are more variables of the platform.
    """
    # Paths of Unix sockets may have 107 bytes: pytest's own temporary folders are too deep.
    short = tempfile.TemporaryDirectory(prefix="tondo-", ignore_cleanup_errors=True)
    with short as place, network(), servers(folder := Path(place)) as variables:
        made = Company(folder, variables | settings, size)
        try:
            for machine in made.machines:
                machine.start()
            yield made
        finally:
            for machine in made.machines:
                machine.cut_power()
