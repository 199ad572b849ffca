"""Cassandra nodes of the tests' own, from the jars of Maven's central repository."""

from __future__ import annotations

import socket
import subprocess
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from ipaddress import ip_address
from pathlib import Path

from cassandra.cluster import EXEC_PROFILE_DEFAULT, Cluster, ExecutionProfile, NoHostAvailable
from cassandra.policies import ConstantReconnectionPolicy, RoundRobinPolicy

from tests.servers import maven
from tests.servers.process import ServerProcess
from tests.support.ports import free_port

VERSION = "5.0.6"
DATA_CENTRE = "datacenter1"
_START_SECONDS = 180
_SCHEMA = "SELECT schema_version FROM system.local"

_EXPORTED = (
    "java.base/jdk.internal.misc java.base/jdk.internal.ref java.base/sun.nio.ch "
    "java.management.rmi/com.sun.jmx.remote.internal.rmi java.rmi/sun.rmi.registry "
    "java.rmi/sun.rmi.server java.sql/java.sql java.base/java.lang.ref "
    "java.base/jdk.internal.util.jar jdk.unsupported/sun.misc"
)
_OPENED = (
    "java.base/java.lang java.base/java.lang.module java.base/java.lang.reflect "
    "java.base/java.io java.base/java.net java.base/java.nio java.base/java.util "
    "java.base/java.util.concurrent java.base/java.util.concurrent.atomic "
    "java.base/sun.nio.ch java.base/jdk.internal.loader java.base/jdk.internal.math "
    "java.base/jdk.internal.module java.base/jdk.internal.ref java.base/jdk.internal.reflect "
    "java.base/jdk.internal.util.jar jdk.management/com.sun.management.internal"
)
# These nodes live for minutes and are killed, but the machine under them does not lose power.
_JVM = (
    "-XX:+UseSerialGC",
    "-XX:TieredStopAtLevel=1",
    "-XX:+UnlockDiagnosticVMOptions",
    "-XX:-BytecodeVerificationRemote",
)
_QUICK = {
    "cassandra.memtable.row_overhead_size": "180",
    "cassandra.ring_delay_ms": "1000",
    "cassandra.skip_sync": "true",
    "cassandra.superuser_setup_delay_ms": "0",
}
_ALONE = {"cassandra.skip_wait_for_gossip_to_settle": "0"}
_RING = {
    "cassandra.gossip_settle_interval_ms": "300",
    "cassandra.gossip_settle_min_wait_ms": "1000",
}
_LOGGED = """<configuration>
  <appender name="out" class="ch.qos.logback.core.ConsoleAppender">
    <encoder><pattern>%d %level %logger{0} %msg%n</pattern></encoder>
  </appender>
  <root level="INFO"><appender-ref ref="out"/></root>
</configuration>
"""

_PERIODIC = "commitlog_sync: periodic\ncommitlog_sync_period: 10000ms"
_BATCH = "commitlog_sync: batch"


class CassandraNode:
    """One node on an address of the loopback network; its data outlive ``kill``."""

    def __init__(
        self, folder: Path, address: str, ports: tuple[int, int], yaml: str, options: list[str]
    ) -> None:
        folder.mkdir(parents=True, exist_ok=True)
        self.address, self.port = address, ports[0]
        self._folder, self._jmx = folder, free_port()
        options = [*options, f"-Dcassandra.jmx.local.port={self._jmx}"]
        config = folder / "cassandra.yaml"
        config.write_text(yaml)
        (folder / "logback.xml").write_text(_LOGGED)
        command = _command(config, folder, options)
        self.process = ServerProcess(command, folder / "cassandra.log", folder)

    def start(self) -> None:
        """Starts it, with the data that it had."""
        start_together([self])

    def wait(self) -> None:
        """Returns when it takes connections."""
        self.process.wait(self._listens, _START_SECONDS)

    def tool(self, *given: str) -> None:
        """Does what an operator does with nodetool."""
        # It keeps what it was asked in a file below the home.
        command = _java([f"-Duser.home={self._folder}"], "org.apache.cassandra.tools.NodeTool")
        asked = subprocess.run(
            [*command, "-h", "127.0.0.1", "-p", str(self._jmx), *given],
            capture_output=True, text=True, timeout=_START_SECONDS, check=False,
        )  # fmt: skip
        assert asked.returncode == 0, asked.stderr

    def _listens(self) -> bool:
        try:
            socket.create_connection((self.address, self.port), 1).close()
        except OSError:
            return False
        return True


def start_together(nodes: Sequence[CassandraNode]) -> None:
    """Starts nodes at once, with the data that they had."""
    for node in nodes:
        node.process.launch()
    for node in nodes:
        node.wait()


def until_agreed(nodes: Sequence[CassandraNode]) -> None:
    """Returns when these nodes, which are all that are up, know the same tables.

    One that has just started takes connections before that.
    """
    with Cluster(
        [node.address for node in nodes], port=nodes[0].port, protocol_version=5,
        execution_profiles={EXEC_PROFILE_DEFAULT: ExecutionProfile(RoundRobinPolicy())},
        reconnection_policy=ConstantReconnectionPolicy(0.5, None),
    ) as cluster:  # fmt: skip
        session = cluster.connect()

        def agreed() -> bool:
            hosts = [cluster.metadata.get_host(node.address, node.port) for node in nodes]
            try:
                versions = {session.execute(_SCHEMA, host=host).one() for host in hosts}
            except NoHostAvailable:
                return False
            return None not in hosts and len(versions) == 1

        nodes[0].process.wait(agreed, _START_SECONDS)


@contextmanager
def cassandra_nodes(
    folder: Path,
    number: int = 1,
    heap: str = "768m",
    durable: bool = False,
    data_centres: Sequence[str] = (),
    first: str = "127.0.0.1",
    wrappers: Sequence[Callable[..., Sequence[str]]] = (),
    settings: str = "",
) -> Iterator[list[CassandraNode]]:
    """So many running nodes, gone afterwards; skips, or fails in CI, without Java and Maven.

    A ``durable`` node acknowledges what is on its disk; others what they will have there within ten
    seconds, as Cassandra does unless told otherwise. ``data_centres``: where each of them is.
    ``first`` is the address of the first, and the others have those after it. Each of the
    ``wrappers`` runs one node on its own machine. ``settings`` are added to ``cassandra.yaml``.
    """
    addresses = [str(ip_address(first) + place) for place in range(number)]
    ports = free_port(), free_port()
    options = [f"-Xms{heap}", f"-Xmx{heap}"]
    quick = _QUICK | (_ALONE if number == 1 else _RING)
    options += [f"-D{name}={value}" for name, value in quick.items()]
    # A node starts with a seed that is up: of each data centre there is one.
    seeds = ",".join(f"{a}:{ports[1]}" for a in (addresses if data_centres else addresses[:1]))
    nodes = []
    for place, address in enumerate(addresses):
        yaml = _yaml(folder / address, address, ports, seeds, _BATCH if durable else _PERIODIC)
        own = list(options)
        if data_centres:
            yaml = yaml.replace("SimpleSnitch", "GossipingPropertyFileSnitch")
            own.append(_located(folder / address, data_centres[place]))
        nodes.append(CassandraNode(folder / address, address, ports, yaml + settings, own))
    for node, wrap in zip(nodes, wrappers, strict=False):
        node.process.wrap = wrap
    try:
        start_together(nodes[:1])
        start_together(nodes[1:])
        if number > 1:
            until_agreed(nodes)
        yield nodes
    finally:
        for node in nodes:
            node.process.kill()


def _located(folder: Path, data_centre: str) -> str:
    """The option that tells a node where it is."""
    folder.mkdir(parents=True)
    file = folder / "cassandra-rackdc.properties"
    file.write_text(f"dc={data_centre}\nrack=rack1\n")
    return f"-D{file.name}={file.as_uri()}"


def jars() -> Path:
    """The folder with Cassandra's jars, fetched if they are not there yet."""
    return maven.jars("cassandra", VERSION, f"org.apache.cassandra:cassandra-all:{VERSION}")


def _command(yaml: Path, folder: Path, options: list[str]) -> list[str]:
    settings = {
        "cassandra.config": yaml.as_uri(),
        "cassandra.storagedir": str(folder),
        "cassandra-foreground": "yes",
        "jdk.attach.allowAttachSelf": "true",
        "java.io.tmpdir": str(folder),
        "io.netty.tryReflectionSetAccessible": "true",
        "logback.configurationFile": str(folder / "logback.xml"),
    }
    options = [*options, "-XX:MaxDirectMemorySize=256m"]
    options += [f"-D{name}={value}" for name, value in settings.items()]
    return _java(options, "org.apache.cassandra.service.CassandraDaemon")


def _java(options: list[str], main: str) -> list[str]:
    """A program of Cassandra's, with what it needs of Java's inside."""
    exported = [f"--add-exports={name}=ALL-UNNAMED" for name in _EXPORTED.split()]
    opened = [f"--add-opens={name}=ALL-UNNAMED" for name in _OPENED.split()]
    java = str(maven.java_17() / "bin/java")
    return [java, *_JVM, *options, *exported, *opened, "-cp", f"{jars()}/*", main]


def _yaml(folder: Path, address: str, ports: tuple[int, int], seeds: str, commitlog: str) -> str:
    return f"""
cluster_name: tests
auto_bootstrap: false
num_tokens: 16
partitioner: org.apache.cassandra.dht.Murmur3Partitioner
endpoint_snitch: SimpleSnitch
paxos_variant: v2
{commitlog}
commitlog_directory: {folder}/commitlog
data_file_directories: ['{folder}/data']
hints_directory: {folder}/hints
saved_caches_directory: {folder}/saved_caches
cdc_raw_directory: {folder}/cdc_raw
auto_snapshot: false
listen_address: {address}
rpc_address: {address}
storage_port: {ports[1]}
native_transport_port: {ports[0]}
concurrent_reads: 8
concurrent_writes: 8
key_cache_size: 8MiB
memtable_heap_space: 128MiB
memtable_offheap_space: 64MiB
networking_cache_size: 32MiB
file_cache_size: 32MiB
read_request_timeout: 5000ms
write_request_timeout: 5000ms
seed_provider:
  - class_name: org.apache.cassandra.locator.SimpleSeedProvider
    parameters:
      - seeds: "{seeds}"
"""


if __name__ == "__main__":
    print(jars())
