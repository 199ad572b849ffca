"""One Ray, one Cassandra and one Kafka for all integration tests, gone before the scenarios."""

from __future__ import annotations

import os
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from tests.conftest import ROOT
from tests.support.ports import free_port, free_ports
from tondo.features.system.ray_internals.start import start_private_ray

if TYPE_CHECKING:
    from tests.servers.cassandra import CassandraNode
    from tests.servers.kafka import KafkaServer
    from tests.servers.spark import Spark


@pytest.fixture(scope="package")
def cassandra(tmp_path_factory: pytest.TempPathFactory) -> Iterator[CassandraNode]:
    """One durable node; tests have keyspaces of their own, and start it again if they kill it."""
    from tests.servers.cassandra import cassandra_nodes

    with cassandra_nodes(tmp_path_factory.mktemp("cassandra"), durable=True) as (node,):
        yield node


@pytest.fixture(autouse=True)
def others_find_cassandra(request: pytest.FixtureRequest) -> Iterator[None]:
    """A test that fails while the node is down fails alone."""
    yield
    if "cassandra" in request.fixturenames:
        node = request.getfixturevalue("cassandra")
        if not node._listens():
            node.start()


@pytest.fixture(scope="package")
def spark(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Spark]:
    """One Spark session for all tests."""
    from tests.servers.spark import spark_session

    with spark_session(tmp_path_factory.mktemp("spark")) as session:
        yield session


@pytest.fixture(scope="package")
def kafka(tmp_path_factory: pytest.TempPathFactory) -> Iterator[KafkaServer]:
    """A Kafka that nobody kills; tests have topics of their own."""
    from tests.servers.kafka import kafka_server

    with kafka_server(tmp_path_factory.mktemp("kafka")) as server:
        yield server


@pytest.fixture(scope="package")
def ray_session() -> Iterator[None]:
    """One Ray for all tests that need it, with the flags that serving wants; gone afterwards.

    It joins no cluster that is already there, and its ports are free ones.
    """
    import ray
    from ray import serve

    with _short_folder() as folder, pytest.MonkeyPatch.context() as patch:
        for name, value in _ray_environment(folder).items():
            patch.setenv(name, value)
        patch.delenv("RAY_ADDRESS", raising=False)
        start_private_ray(num_cpus=8, num_gpus=1, _temp_dir=str(folder))
        try:
            yield
        finally:
            serve.shutdown()
            ray.shutdown()


@pytest.fixture(scope="package")
def serve_url(ray_session: None) -> str:
    """Where the one Serve of that Ray answers; it is started once, and then keeps its port."""
    from ray import serve

    port = free_port()
    serve.start(http_options={"host": "127.0.0.1", "port": port})
    return f"http://127.0.0.1:{port}"


@contextmanager
def _short_folder() -> Iterator[Path]:
    # Paths of Unix sockets may have 107 bytes: pytest's own temporary folders are too deep.
    with tempfile.TemporaryDirectory(
        prefix="tondo-ray-", dir="/tmp", ignore_cleanup_errors=True
    ) as folder:
        yield Path(folder)


def _ray_environment(folder: Path) -> dict[str, str]:
    from tondo.serving.environment import serve_environment

    run = folder / "run"
    run.mkdir()
    replicas = free_ports(200)
    flags = serve_environment(
        str(run),
        metrics_port=free_port(),
        stats_port=free_port(),
        ports=(replicas[0], replicas[-1]),
        fallback_ports=(free_port(), free_port()),
    )
    inherited = os.environ.get("PYTHONPATH", "")
    path = f"{ROOT}{os.pathsep}{inherited}" if inherited else str(ROOT)
    return {**flags, "PYTHONPATH": path, "RAY_DEDUP_LOGS": "0"}
