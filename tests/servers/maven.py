"""Servers of the tests' own that are written in Java, from the jars of Maven's repository."""

from __future__ import annotations

import fcntl
import os
import shutil
import subprocess
from pathlib import Path

from tests.servers.process import missing

ROOT = Path(__file__).resolve().parents[2]
_POM = """<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>tondo</groupId><artifactId>servers</artifactId><version>1</version>
  <dependencies>{}</dependencies>
</project>
"""
_PARTS = ("groupId", "artifactId", "version", "classifier")


def place(server: str, version: str) -> Path:
    """The folder of a server, which has a file ``complete`` once its jars have been fetched."""
    return Path(os.environ.get("TONDO_SERVERS_DIR", ROOT / ".servers")) / f"{server}-{version}"


def jars(server: str, version: str, *artifacts: str) -> Path:
    """The folder with a server's jars, fetched if they are not there yet.

    Each artifact is a ``group:name:version``, and may end with a ``:classifier``. After a ``!``
    follows a group of which nothing is fetched.
    """
    folder = place(server, version)
    if shutil.which("java") is None:
        missing("Java", "install Java 25")
    if not (folder / "complete").exists():
        if shutil.which("mvn") is None:
            missing(server, "install Maven, which fetches its jars")
        _fetch(server, folder, _POM.format("".join(map(_dependency, artifacts))))
    return folder / "jars"


def java_17() -> Path:
    """The home of Java 17, for Cassandra and Spark, which do not run on Java 25."""
    homes = sorted(Path("/usr/lib/jvm").glob("java-17-openjdk-*"))
    if not homes:
        missing("Java 17", "apt-get install openjdk-17-jre-headless")
    return homes[0]


def _dependency(artifact: str) -> str:
    artifact, _, without = artifact.partition("!")
    parts = [*zip(_PARTS, artifact.split(":"), strict=False)]
    if without:
        other = f"<exclusion><groupId>{without}</groupId><artifactId>*</artifactId></exclusion>"
        parts.append(("exclusions", other))
    return f"<dependency>{''.join(f'<{name}>{part}</{name}>' for name, part in parts)}</dependency>"


def _fetch(server: str, folder: Path, pom: str) -> None:
    """Lets Maven copy the jars; one process at a time, and complete or not there."""
    folder.mkdir(parents=True, exist_ok=True)
    with (folder / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if (folder / "complete").exists():
            return
        (folder / "pom.xml").write_text(pom)
        command = ["mvn", "-q", "-B", "dependency:copy-dependencies", "-DincludeScope=runtime"]
        done = subprocess.run(
            [*command, f"-DoutputDirectory={folder / 'jars'}"],
            cwd=folder, capture_output=True, text=True, timeout=600, check=False,
        )  # fmt: skip
        if done.returncode:
            missing(server, f"Maven could not fetch its jars: {done.stdout[-1_000:]}")
        (folder / "complete").touch()
