"""A REST catalog of the tests' own: the server with which Iceberg itself tests its clients."""

from __future__ import annotations

import socket
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path

from tests.servers import maven
from tests.servers.process import ServerProcess
from tests.support.ports import free_port

VERSION = "1.10.0"
_JETTY = "11.0.26"
_START_SECONDS = 60
_ARTIFACTS = (
    f"org.apache.iceberg:iceberg-core:{VERSION}",
    f"org.apache.iceberg:iceberg-core:{VERSION}:tests",
    f"org.apache.iceberg:iceberg-aws:{VERSION}",
    f"org.apache.iceberg:iceberg-aws-bundle:{VERSION}",
    f"org.eclipse.jetty:jetty-servlet:{_JETTY}",
    f"org.eclipse.jetty:jetty-xml:{_JETTY}",
    "org.slf4j:slf4j-simple:2.0.17",
    "org.xerial:sqlite-jdbc:3.50.3.0",
)
_JAVA = ("java", "-Xmx256m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1")
# Iceberg's own program for this listens on all addresses.
_SERVER = """<?xml version="1.0"?>
<!DOCTYPE Configure PUBLIC "-//Jetty//Configure//EN" "https://www.eclipse.org/jetty/configure_10_0.dtd">
<Configure id="server" class="org.eclipse.jetty.server.Server">
  <New id="catalog" class="org.apache.iceberg.jdbc.JdbcCatalog">
    <Call name="initialize"><Arg>company</Arg><Arg><Map>{properties}</Map></Arg></Call>
  </New>
  <Call name="addConnector"><Arg>
    <New class="org.eclipse.jetty.server.ServerConnector">
      <Arg><Ref refid="server"/></Arg>
      <Set name="host">127.0.0.1</Set><Set name="port">{port}</Set>
    </New>
  </Arg></Call>
  <Set name="handler"><New class="org.eclipse.jetty.servlet.ServletContextHandler">
    <Set name="contextPath">/</Set>
    <Call name="addServlet">
      <Arg><New class="org.eclipse.jetty.servlet.ServletHolder"><Arg>
        <New class="org.apache.iceberg.rest.RESTCatalogServlet"><Arg>
          <New class="org.apache.iceberg.rest.RESTCatalogAdapter">
            <Arg><Ref refid="catalog"/></Arg>
          </New>
        </Arg></New>
      </Arg></New></Arg>
      <Arg>/*</Arg>
    </Call>
  </New></Set>
</Configure>
"""


@contextmanager
def rest_catalog(folder: Path, storage: Mapping[str, str]) -> Iterator[str]:
    """The address of a running catalog, empty and gone afterwards.

    ``storage`` are the variables of the object storage that has the tables.
    """
    port = free_port()
    properties = {
        "uri": f"jdbc:sqlite:{folder}/catalog.db",
        "warehouse": "s3://warehouse",
        "io-impl": "org.apache.iceberg.aws.s3.S3FileIO",
        "s3.endpoint": storage["AWS_ENDPOINT_URL"],
        "s3.path-style-access": "true",
    }
    items = (f"<Entry><Item>{k}</Item><Item>{v}</Item></Entry>" for k, v in properties.items())
    (folder / "server.xml").write_text(_SERVER.format(properties="".join(items), port=port))
    command = [*_JAVA, "-cp", f"{jars()}/*", "org.eclipse.jetty.xml.XmlConfiguration", "server.xml"]
    variables = [f"{name}={value}" for name, value in storage.items()]
    server = ServerProcess(["env", *variables, *command], folder / "catalog.log", folder)

    def is_ready() -> bool:
        with suppress(OSError), socket.create_connection(("127.0.0.1", port), timeout=1):
            return True
        return False

    server.start(is_ready, _START_SECONDS)
    try:
        yield f"http://127.0.0.1:{port}"
    finally:
        server.kill()


def jars() -> Path:
    """The folder with the server's jars, fetched if they are not there yet."""
    return maven.jars("iceberg", VERSION, *_ARTIFACTS)


if __name__ == "__main__":
    print(jars())
