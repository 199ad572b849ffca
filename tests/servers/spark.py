"""PySpark with Iceberg's Spark runtime, in a Python environment of its own."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from multiprocessing.connection import Client, Connection
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from tests.servers import maven
from tests.servers.environments import install_environment
from tests.servers.process import ServerProcess

VERSION = "4.1.2"
ICEBERG_VERSION = "1.11.0"
JVM_ZONE, SESSION_ZONE = "America/Los_Angeles", "Asia/Kolkata"
"""Neither is UTC, and they differ, so a time that is read in the wrong zone fails a test."""
_PACKAGES = f"pyspark=={VERSION} py4j==0.10.9.9"
_ARTIFACTS = (
    f"org.apache.iceberg:iceberg-spark-runtime-4.1_2.13:{ICEBERG_VERSION}",
    "org.xerial:sqlite-jdbc:3.50.3.0",
)
_START_SECONDS = 280
_SETTINGS = {
    "spark.master": "local[1]",
    "spark.driver.host": "127.0.0.1",
    "spark.driver.extraJavaOptions": "-XX:+UseSerialGC -XX:TieredStopAtLevel=1",
    "spark.ui.enabled": "false",
    "spark.sql.shuffle.partitions": "1",
    "spark.sql.session.timeZone": SESSION_ZONE,
    "spark.sql.extensions": "org.apache.iceberg.spark.extensions.IcebergSparkSessionExtensions",
    # Compiling a query takes longer than running it on a few rows.
    "spark.sql.codegen.wholeStage": "false",
    "spark.sql.codegen.factoryMode": "NO_CODEGEN",
}


class SparkError(Exception):
    """An exception in the Spark driver, with its traceback."""


class Spark:
    """A client that runs Python code in the Spark driver, where ``spark`` is the session."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection

    def run(self, code: str, **variables: Any) -> Any:
        """Runs code and returns its variable ``result``. A DataFrame becomes a list of dicts."""
        self._connection.send((code, variables))
        error, result = self._connection.recv()
        if error:
            raise SparkError(error)
        return result

    def sql(self, *statements: str) -> list[dict[str, Any]]:
        """Runs SQL statements and returns the rows of the last one."""
        return self.run("for text in texts: result = spark.sql(text)", texts=statements)

    @contextmanager
    def configured(self, settings: dict[str, str]) -> Iterator[None]:
        """Sets options of the session, and unsets them afterwards."""
        self.run("for item in settings.items(): spark.conf.set(*item)", settings=settings)
        try:
            yield
        finally:
            self.run("for name in settings: spark.conf.unset(name)", settings=settings)


def installed() -> Path:
    """Returns the folder with ``jars`` and ``env``, and fetches them if they are missing."""
    folder = maven.jars("spark", f"{VERSION}-{ICEBERG_VERSION}", *_ARTIFACTS).parent
    install_environment("PySpark", folder, _PACKAGES)
    return folder


@contextmanager
def spark_session(work: Path) -> Iterator[Spark]:
    """Starts a Spark driver in ``work``. Its JVM exits when the driver does."""
    folder = installed().absolute()
    settings = _SETTINGS | {
        "spark.driver.extraClassPath": f"{folder}/jars/*",
        "spark.local.dir": str(work),
    }
    with TemporaryDirectory() as sockets:  # the path of a socket must be short
        address = f"{sockets}/spark"
        command = ["env", "-u", "SPARK_HOME", f"TZ={JVM_ZONE}", "SPARK_LOCAL_IP=127.0.0.1"]
        command += [f"JAVA_HOME={maven.java_17()}", "LC_ALL=C.UTF-8"]
        command += [f"{folder}/env/bin/python", "-I"]
        command += [str(Path(__file__).with_name("spark_driver.py")), address]
        command += [f"{name}={value}" for name, value in settings.items()]
        driver = ServerProcess(command, work / "spark.log", work)
        driver.start(lambda: os.path.exists(f"{address}.ready"), _START_SECONDS)
        try:
            with Client(address) as connection:
                yield Spark(connection)
        finally:
            driver.kill()


if __name__ == "__main__":
    print(installed())
