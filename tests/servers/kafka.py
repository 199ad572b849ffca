"""A Kafka of the tests' own, of one node, from the jars of Maven's central repository."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.servers import maven
from tests.servers.certificates import certificates
from tests.servers.process import ServerProcess
from tests.support.ports import free_port

VERSION = "4.1.1"
_SCALA = "2.13"
_READY = "Kafka Server started"
_START_SECONDS = 120
_ARTIFACTS = (f"org.apache.kafka:kafka_{_SCALA}:{VERSION}", "org.slf4j:slf4j-simple:1.7.36")
_ACLS = """
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
allow.everyone.if.no.acl.found=true
"""
USER, PASSWORD = "tondo", "swordfish"
_JAVA = ("java", "-Xms128m", "-Xmx512m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1")


class KafkaServer:
    """One broker that is its own controller; its data outlive ``kill``.

    It also listens with TLS: to the user USER with PASSWORD, and to clients with a certificate.
    """

    def __init__(self, folder: Path, address: str = "127.0.0.1", *, has_acls: bool = False) -> None:
        self.address = address
        self.port, self._for_users, self._for_certificates = (free_port() for _ in range(3))
        self.certificates = certificates(folder)
        self._folder = folder
        self._settings = folder / "server.properties"
        self._controller = free_port()
        self._settings.write_text(self._properties(self._controller) + (_ACLS if has_acls else ""))
        self._log = folder / "kafka.log"
        self._skip = 0
        self.process = ServerProcess(
            _command("kafka.Kafka", str(self._settings)), self._log, folder
        )

    @property
    def servers(self) -> str:
        """Where it listens."""
        return f"{self.address}:{self.port}"

    @property
    def for_users(self) -> str:
        """Where it listens with TLS and demands a password."""
        return f"{self.address}:{self._for_users}"

    @property
    def for_certificates(self) -> str:
        """Where it listens with TLS and demands a certificate."""
        return f"{self.address}:{self._for_certificates}"

    def format(self) -> None:
        """Makes its folder, empty."""
        given = ["format", "--cluster-id", "AAAAAAAAAAAAAAAAAAAAAA", "--standalone"]
        for mechanism in ("SCRAM-SHA-256", "SCRAM-SHA-512"):
            given += ["--add-scram", f"{mechanism}=[name={USER},password={PASSWORD}]"]
        tool = _command("kafka.tools.StorageTool", *given, "-c", str(self._settings))
        subprocess.run(tool, cwd=self._folder, capture_output=True, timeout=60, check=True)

    def start(self) -> None:
        """Starts it, with the data that it had."""
        self._skip = self._log.stat().st_size if self._log.exists() else 0
        self.process.start(self._is_ready, _START_SECONDS)

    def add_broker(self, number: int) -> ServerProcess:
        """Starts a further broker, which the caller must kill."""
        (folder := self._folder / f"broker-{number}").mkdir()
        (settings := folder / "server.properties").write_text(f"""
process.roles=broker
node.id={number}
controller.quorum.bootstrap.servers=127.0.0.1:{self._controller}
controller.listener.names=CONTROLLER
listeners=PLAINTEXT://{self.address}:{free_port()}
log.dirs={folder}/data
auto.create.topics.enable=false
offsets.topic.replication.factor=1
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
transaction.state.log.num.partitions=1
""")
        arguments = "format", "--cluster-id", "AAAAAAAAAAAAAAAAAAAAAA", "-c", str(settings)
        tool = _command("kafka.tools.StorageTool", *arguments)
        subprocess.run(tool, cwd=folder, capture_output=True, timeout=60, check=True)
        log = folder / "kafka.log"
        process = ServerProcess(_command("kafka.Kafka", str(settings)), log, folder)
        process.start(lambda: _READY in log.read_text(errors="replace"), _START_SECONDS)
        return process

    def deny_groups(self) -> None:
        """Forbids everyone to use consumer groups; the broker must have ACLs."""
        from confluent_kafka.admin import AclBinding, AdminClient

        admin = AdminClient({"bootstrap.servers": self.servers})
        rule = AclBinding("GROUP", "*", "LITERAL", "User:*", "*", "ALL", "DENY")
        admin.create_acls([rule])[rule].result()

    def _is_ready(self) -> bool:
        return _READY in self._log.read_bytes()[self._skip :].decode(errors="replace")

    def _properties(self, controller: int) -> str:
        listeners = {
            "PLAINTEXT": self.port,
            "SASL_SSL": self._for_users,
            "MUTUAL": self._for_certificates,
        }
        addresses = ",".join(f"{name}://{self.address}:{port}" for name, port in listeners.items())
        pair = self._folder / "pair.pem"
        pair.write_text(self.certificates.key.read_text() + self.certificates.server.read_text())
        return f"""
process.roles=broker,controller
node.id=1
controller.quorum.bootstrap.servers=127.0.0.1:{controller}
controller.listener.names=CONTROLLER
listeners={addresses},CONTROLLER://127.0.0.1:{controller}
advertised.listeners={addresses}
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL_SSL:SASL_SSL,MUTUAL:SSL
inter.broker.listener.name=PLAINTEXT
sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512
{_login("plain", "plain.PlainLoginModule", f'user_{USER}="{PASSWORD}"')}
{_login("scram-sha-256", "scram.ScramLoginModule")}
{_login("scram-sha-512", "scram.ScramLoginModule")}
ssl.keystore.type=PEM
ssl.keystore.location={pair}
ssl.truststore.type=PEM
ssl.truststore.location={self.certificates.authority}
listener.name.mutual.ssl.client.auth=required
log.dirs={self._folder}/data
auto.create.topics.enable=false
offsets.topic.replication.factor=1
offsets.topic.num.partitions=1
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
transaction.state.log.num.partitions=1
log.segment.delete.delay.ms=0
log.retention.check.interval.ms=200
log.initial.task.delay.ms=100
"""


@contextmanager
def kafka_server(
    folder: Path, address: str = "127.0.0.1", *, has_acls: bool = False
) -> Iterator[KafkaServer]:
    """A running Kafka, gone afterwards; skips, or fails in CI, without Java and Maven."""
    jars()
    server = KafkaServer(folder, address, has_acls=has_acls)
    server.format()
    server.start()
    try:
        yield server
    finally:
        server.process.kill()


def jars() -> Path:
    """The folder with Kafka's jars, fetched if they are not there yet."""
    return maven.jars("kafka", VERSION, *_ARTIFACTS)


def _command(main: str, *given: str) -> list[str]:
    return [*_JAVA, "-cp", f"{jars()}/*", main, *given]


def _login(mechanism: str, module: str, options: str = "") -> str:
    """The setting that lets users in by a mechanism."""
    return (
        f"listener.name.sasl_ssl.{mechanism}.sasl.jaas.config="
        f"org.apache.kafka.common.security.{module} required {options};"
    )


if __name__ == "__main__":
    print(jars())
