"""Connecting to a real Cassandra whose certificate has only DNS names, and to older protocols."""

import socket
import socketserver
import struct
import threading
from contextlib import closing
from dataclasses import replace

import pytest

from tests.servers.cassandra import DATA_CENTRE, cassandra_nodes
from tests.servers.certificates import certificates
from tests.support.features.online_promises import FIRST, one, published
from tondo.features.errors import Unavailable
from tondo.features.online.cassandra import CassandraOptions, CassandraStore, Database
from tondo.features.system.clock import SystemClock

pytestmark = [pytest.mark.cassandra, pytest.mark.timeout(600)]

TLS = """
client_encryption_options:
  enabled: true
  optional: false
  keystore: {keys}
  truststore: {authority}
  ssl_context_factory:
    class_name: org.apache.cassandra.security.PEMBasedSslContextFactory
"""


@pytest.fixture(scope="module")
def options(tmp_path_factory):
    folder = tmp_path_factory.mktemp("cassandra")
    files = certificates(folder, "node.test", "unresolved.test", "pod.service.test")
    (keys := folder / "keys.pem").write_text(files.key.read_text() + files.server.read_text())
    settings = TLS.format(keys=keys, authority=files.authority)
    with cassandra_nodes(folder, settings=settings) as (node,):
        yield CassandraOptions(
            (), DATA_CENTRE, "tls", node.port, 1, deadline_s=30.0, ca_file=str(files.authority)
        )


@pytest.fixture(autouse=True)
def dns(monkeypatch):
    resolve = socket.getaddrinfo

    def resolve_to_loopback(host, *arguments, **options):
        if host == "unresolved.test":
            raise socket.gaierror
        return resolve("127.0.0.1", *arguments, **options)

    monkeypatch.setattr(socket, "getaddrinfo", resolve_to_loopback)
    monkeypatch.setattr(socket, "gethostbyaddr", lambda ip: ("pod.service.test", [], [ip]))


def write_and_read(options, *contact_points):
    with closing(Database(replace(options, contact_points=contact_points))) as database:
        store = CassandraStore(database, clock=SystemClock())
        if not store.versions(FIRST.view):
            published(store, FIRST)
        assert database.session.cluster.protocol_version == 5
        return one(store).tail


@pytest.mark.parametrize(
    "contact_points",
    [["node.test"], ["service.test"], ["127.0.0.1", "unresolved.test"]],
    ids=["own name", "name below a contact point", "peer with a shared certificate"],
)
def test_a_certificate_with_a_configured_name_is_accepted(options, contact_points):
    assert write_and_read(options, *contact_points) == b"tail 1"


@pytest.mark.parametrize("contact_point", ["127.0.0.1", "vice.test", "other.service.test"])
def test_a_name_that_only_reverse_dns_gives_is_refused(options, contact_point):
    with pytest.raises(Unavailable, match="cassandra_contact_points"):
        write_and_read(options, contact_point)


def test_another_authority_is_refused(options, tmp_path):
    other = replace(options, ca_file=str(certificates(tmp_path).authority))
    with pytest.raises(Unavailable, match="cassandra_ca_file"):
        write_and_read(other, "node.test")


def test_a_server_without_protocol_5_is_offered_4():
    versions, message = [], b"Invalid or unsupported protocol version: 5"

    class Handler(socketserver.StreamRequestHandler):
        def handle(self):
            version, _, stream, _, _ = struct.unpack(">BBhBi", self.rfile.read(9))
            versions.append(version)
            if version > 4:
                error = struct.pack(">iH", 0x0A, len(message)) + message
                self.wfile.write(struct.pack(">BBhBi", 0x84, 0, stream, 0, len(error)) + error)
                self.rfile.read()

    with socketserver.TCPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        options = CassandraOptions((), DATA_CENTRE, port=server.server_address[1])
        with pytest.raises(Unavailable):
            write_and_read(options, "127.0.0.1")
        server.shutdown()
    assert versions[:2] == [5, 4]
