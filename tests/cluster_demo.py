"""``make cluster-demo``: the flights on all the servers that several machines share, on this one.

The settings are those of ``configs/servers.yaml``. What follows the command is passed to
``tondo demo``. Everything is stopped and removed at the end, also after Ctrl-C.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from tests.servers import cassandra, kafka, maven
from tests.servers.postgres import postgres_server
from tests.servers.redis import PASSWORD, GuardedRedis, redis_server
from tests.servers.storage import storage_server
from tests.support.app.installation import Installation, installed
from tests.support.flights import fewer_flights
from tests.support.paths import ROOT

_PROFILE = ROOT / "configs" / "servers.yaml"
_NEEDED = "This takes about five minutes and 7 GB of memory."
_DOWNLOADS = {
    "Cassandra (66 MB)": maven.place("cassandra", cassandra.VERSION),
    "Kafka (43 MB)": maven.place("kafka", kafka.VERSION),
}
_ENDS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
_CACHE = ("--maxmemory", "100mb", "--maxmemory-policy", "allkeys-lru", "--appendonly", "no")


def main(options: list[str]) -> int:
    """Starts the servers, and the demo with these options; returns its exit code."""
    _say(_NEEDED)
    for name, place in _DOWNLOADS.items():
        if not (place / "complete").exists():
            _say(f"It first downloads {name} to {place}")
    for number in _ENDS:  # background jobs of shells would ignore Ctrl-C
        signal.signal(number, signal.default_int_handler)
    try:
        with (
            tempfile.TemporaryDirectory(prefix="tondo-") as folder,
            _servers(Path(folder)) as variables,
            installed(Path(folder), **variables) as here,
        ):
            _say("predictions", here.http)
            _say("Ray's dashboard", here.dashboard)
            return _run(here, "demo", *options)
    except KeyboardInterrupt:
        return 130
    except (pytest.skip.Exception, pytest.fail.Exception) as error:  # a server is not installed
        _say(str(error))
        return 1


@contextmanager
def _servers(folder: Path) -> Iterator[Mapping[str, str]]:
    """All servers, and a settings file; yields the variables of a platform that uses them."""
    for name in ("cassandra", "kafka", "redis", "secrets", "storage"):
        (folder / name).mkdir()
    with ExitStack() as running:
        postgres = running.enter_context(postgres_server())
        _say("PostgreSQL", f"{postgres.address}:{postgres.port}")
        storage = running.enter_context(storage_server(folder / "storage"))
        _say("object storage", storage.endpoint)
        guarded = GuardedRedis(folder / "redis")
        running.enter_context(redis_server(folder / "redis", [*guarded.options, *_CACHE]))
        _say("Redis", f"127.0.0.1:{guarded.port}")
        log = running.enter_context(kafka.kafka_server(folder / "kafka"))
        _say("Kafka", log.for_users)
        (store,) = running.enter_context(cassandra.cassandra_nodes(folder / "cassandra"))
        _say("Cassandra", f"{store.address}:{store.port}")
        for name in ("cassandra", "kafka", "postgres", "redis"):
            (folder / "secrets" / name).write_text(PASSWORD)
        values = {
            "0.0.0.0": "127.0.0.1",
            "replicas: 4": "replicas: 1",
            "replication: 3": "replication: 1",
            "9042": str(store.port),
            "<bucket>": storage.bucket("company").removeprefix("s3://"),
            "<cassandra>": store.address,
            "<kafka>": log.for_users,
            "<postgres>/tondo": postgres.database("tondo").rpartition("@")[2],
            "<redis>/0": guarded.url.rpartition("@")[2],
            "/run/secrets/kafka-ca.pem": str(log.certificates.authority),
            "/run/secrets": str(folder / "secrets"),
            "cache_actors: 4": "cache_actors: 2",
        }
        text = _PROFILE.read_text()
        for general, own in values.items():
            assert general in text, f"{_PROFILE} has no {general}"
            text = text.replace(general, own)
        settings = folder / "settings.yaml"
        settings.write_text(text)
        _say("settings", settings)
        packages = f"{fewer_flights(folder / 'packages', carrier='B6')}{os.pathsep}{ROOT}"
        yield storage.environment | {"PYTHONPATH": packages, "TONDO_CONFIG": str(settings)}


def _run(here: Installation, *command: str) -> int:
    """Runs a command of the platform, which also gets a Ctrl-C, and ends by itself then."""
    process = subprocess.Popen(
        [here.python, "-m", "tondo", *command], cwd=here.folder, env=dict(here.environment)
    )
    for number in _ENDS:
        signal.signal(number, lambda *_: None)
    signal.signal(signal.SIGTERM, lambda *_: process.send_signal(signal.SIGINT))
    return process.wait()


def _say(what: str, where: object = "") -> None:
    """Prints a sentence, or where something is."""
    print(f"{what:<16} {where}" if where else what, file=sys.stderr, flush=True)


if __name__ == "__main__":
    raise SystemExit(main(sys.argv[1:]))
