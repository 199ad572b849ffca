"""Debezium in Kafka Connect: writes the changes of a PostgreSQL into topics."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from tests.servers import maven
from tests.servers.kafka import VERSION as KAFKA
from tests.servers.process import ServerProcess
from tests.support.ports import free_port

VERSION = "3.2.0.Final"
_JAVA = ("java", "-Xms128m", "-Xmx512m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1")
_READY = "Starting streaming"
_START_SECONDS = 120
_ARTIFACTS = (
    f"org.apache.kafka:connect-runtime:{KAFKA}",
    f"org.apache.kafka:connect-json:{KAFKA}",
    "org.slf4j:slf4j-simple:1.7.36",
    f"io.debezium:debezium-connector-postgres:{VERSION}!io.confluent",
)


@contextmanager
def debezium(
    folder: Path, servers: str, port: int, database: str, prefix: str, flush_ms: int = 500
) -> Iterator[None]:
    """Copies the tables of a database, and their changes, to topics named prefix.schema.table.

    All settings that affect messages have their defaults.
    Skips, or fails in CI, without Java and Maven.
    """
    converter = "org.apache.kafka.connect.json.JsonConverter"
    worker = _written(folder / "worker.properties", {
        "bootstrap.servers": servers,
        "key.converter": converter,
        "value.converter": converter,
        "offset.storage.file.filename": str(folder / "offsets"),
        "offset.flush.interval.ms": str(flush_ms),
        "listeners": f"http://127.0.0.1:{free_port()}",
    })  # fmt: skip
    connector = _written(folder / "connector.properties", {
        "name": prefix,
        "connector.class": "io.debezium.connector.postgresql.PostgresConnector",
        "plugin.name": "pgoutput",
        "database.hostname": "127.0.0.1",
        "database.port": str(port),
        "database.user": "tondo",
        "database.dbname": database,
        "topic.prefix": prefix,
        "slot.name": prefix,
        "topic.creation.default.partitions": "1",
        "topic.creation.default.replication.factor": "1",
    })  # fmt: skip
    classes = f"{maven.jars('debezium', VERSION, *_ARTIFACTS)}/*"
    main = "org.apache.kafka.connect.cli.ConnectStandalone"
    log = folder / "connect.log"
    log.unlink(missing_ok=True)  # an earlier start left the line that says it is ready
    process = ServerProcess([*_JAVA, "-cp", classes, main, worker, connector], log, folder)
    process.start(lambda: _READY in log.read_text(errors="replace"), _START_SECONDS)
    try:
        yield
    finally:
        process.kill()


def _written(file: Path, settings: Mapping[str, str]) -> str:
    file.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
    return str(file)


if __name__ == "__main__":
    print(maven.jars("debezium", VERSION, *_ARTIFACTS))
