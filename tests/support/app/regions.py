"""Two regions, each a network namespace with its own Cassandra node, PostgreSQL and Redis."""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import yaml
from pyarrow.fs import FileSelector

from tests.servers.cassandra import CassandraNode, cassandra_nodes
from tests.servers.postgres import PostgresServer
from tests.servers.process import ServerProcess
from tests.servers.redis import RedisServer
from tests.servers.storage import StorageServer, storage_server
from tests.support.app.machines import GATEWAY, Machine, network
from tests.support.paths import ROOT

NAMES = ("east", "west")


class Region:
    """A region's machine and servers. Their files and its home outlast a loss of power.

    Its object storage is the provider's, and runs outside the machine.
    """

    def __init__(
        self,
        name: str,
        machine: Machine,
        folder: Path,
        cassandra: CassandraNode,
        storage: StorageServer,
    ) -> None:
        self.name, self.machine, self.folder = name, machine, folder
        self.cassandra, self.storage = cassandra, storage
        self.bucket, self.url = f"tondo-{name}", f"http://{machine.address}:8000"
        storage.bucket(self.bucket)

    def start_stores(self, primary: Region | None) -> None:
        """Starts PostgreSQL and Redis, as replicas if there is a primary region."""
        address = self.machine.address
        for name in ("postgres", "redis"):
            (self.folder / name).mkdir()
        source = primary.postgres.url if primary else ""
        self.postgres = PostgresServer(self.folder / "postgres", address, source)
        options = ["--replicaof", primary.redis.address, str(primary.redis.port)] if primary else []
        self.redis = RedisServer(self.folder / "redis", options, address)
        for server in (self.postgres, self.redis):
            server.process.wrap = self.machine.entering
            server.start()
        if primary is None:
            self.postgres.database("tondo")
        online = {
            "store": "cassandra",
            "cache_s": 0,
            "cassandra_contact_points": address,
            "cassandra_port": self.cassandra.port,
            "cassandra_replication": 1,
            "cassandra_data_centre": self.name,
            "deadline_s": 6,  # two cores run both regions
        }
        (other,) = set(NAMES) - {self.name}
        settings = {
            "http": {"host": "0.0.0.0"},
            "tls": {"proxy": True},
            "ray": {"temp_dir": str(self.machine.disk / "ray"), "object_store_bytes": 150_000_000},
            "serving": {"replicas": 1},
            "state": {"url": self.postgres.url_of("tondo")},
            "storage": {"url": f"s3://{self.bucket}/production"},
            "stream": {"log": "redis", "redis_url": self.redis.url, "redis_replicas": 0},
            "online": online | {"cassandra_other_data_centres": other},
        }
        (self.folder / "region.yaml").write_text(yaml.safe_dump(settings))
        follower_settings = {
            "http": {"host": "0.0.0.0", "port": 8100},
            "tls": {"proxy": True},
            "online": online,
        }
        (self.folder / "follower.yaml").write_text(yaml.safe_dump(follower_settings))

    @property
    def environment(self) -> dict[str, str]:
        return self.storage.environment | {
            "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}",
            "PYTHONPATH": str(ROOT),
            "HOME": str(self.machine.disk),
            "TMPDIR": str(self.machine.disk),
            "TONDO_HOME": str(self.folder / "home"),
            "TONDO_CONFIG": str(self.folder / "region.yaml"),
            "POSTGRES_URL": self.postgres.url,
            "EVENT_LOG_URL": self.redis.url,
        }

    def shell(self, script: str, *, fails: bool = False) -> str:
        """Runs commands in the region's folder, and returns all that they printed."""
        prelude = f"set -e; exec 2>&1; cd {self.folder}"
        done = self.machine.run(
            "bash", "-c", f"{prelude}\n{script}", environment=self.environment, timeout=900
        )
        assert bool(done.returncode) == fails, f"{self.name}$ {script}\n{done.stdout}"
        return done.stdout

    def launch(self, *command: str, **variables: str) -> ServerProcess:
        """Starts a process on the machine."""
        assignments = [f"{name}={value}" for name, value in (self.environment | variables).items()]
        process = ServerProcess(
            ["env", "-i", *assignments, *command], self.folder / "launched.log", self.folder
        )
        process.wrap = self.machine.entering
        process.launch()
        return process

    def route_to(self, other: Region, *, is_open: bool) -> None:
        """Opens or closes the way to another region. Without it, packets just vanish."""
        neighbor = [other.machine.address, "lladdr", "02:00:00:00:00:01", "dev", "eth0"]
        command = ["ip", "neigh", "del" if is_open else "replace", *neighbor]
        subprocess.run(self.machine.entering(*command), check=True)

    def start_servers(self) -> None:
        """Starts the servers again after a loss of power."""
        for server in (self.postgres, self.redis, self.cassandra):
            server.process.kill()  # only the command that entered the machine is left
            server.start()


class BucketReplication:
    """Copies one region's objects to another's, as a provider does, until it is stopped."""

    def __init__(self, source: Region, target: Region) -> None:
        self._source, self._target = source, target
        self._copied: dict[str, object] = {}
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._thread.start()

    def __enter__(self) -> BucketReplication:
        return self

    def __exit__(self, *_: object) -> None:
        self._stop.set()
        self._thread.join()

    def stop(self) -> None:
        """Ends the replication, after one more pass."""
        self._stop.set()
        self._thread.join()
        self._copied = dict.fromkeys(self._copied)  # times have a resolution of one second
        self._copy()

    def _run(self) -> None:
        while not self._stop.wait(10):
            self._copy()

    def _copy(self) -> None:
        source, target = self._source.storage.files(), self._target.storage.files()
        listing = source.get_file_info(FileSelector(self._source.bucket, recursive=True))
        files = {each.path: (each.mtime_ns, each.size) for each in listing if each.is_file}

        def replica(path: str) -> str:
            return self._target.bucket + path.removeprefix(self._source.bucket)

        for path, version in files.items():
            if self._copied.get(path) != version:
                with suppress(FileNotFoundError), source.open_input_file(path) as file:
                    content = file.read()
                    with target.open_output_stream(replica(path), compression=None) as copy:
                        copy.write(content)
        for path in self._copied.keys() - files.keys():
            with suppress(FileNotFoundError):
                target.delete_file(replica(path))
        self._copied = dict(files)


@contextmanager
def two_regions() -> Iterator[tuple[Region, Region]]:
    """Two regions whose servers are running. The second one's are replicas of the first one's."""
    with ExitStack() as stack:
        # Paths of Unix sockets may have 107 bytes: pytest's own temporary folders are too deep.
        short = tempfile.TemporaryDirectory(prefix="tondo-", ignore_cleanup_errors=True)
        folder = Path(stack.enter_context(short))
        folder.chmod(0o711)  # for PostgreSQL's user
        (folder / "disk").mkdir()
        stack.enter_context(network())
        machines = [Machine(n, folder / "disk", folder / f"machine-{n}.log") for n in range(2)]
        for machine in machines:
            machine.start()
            stack.callback(machine.cut_power)
        nodes = stack.enter_context(
            cassandra_nodes(
                folder / "cassandra",
                2,
                durable=True,
                data_centres=NAMES,
                first=machines[0].address,
                wrappers=[machine.entering for machine in machines],
            )
        )
        regions = list[Region]()
        for name, machine, node in zip(NAMES, machines, nodes, strict=True):
            (folder / name).mkdir()
            storage = stack.enter_context(storage_server(folder / name, GATEWAY))
            region = Region(name, machine, folder / name, node, storage)
            region.start_stores(regions[0] if regions else None)
            regions.append(region)
        yield regions[0], regions[1]
