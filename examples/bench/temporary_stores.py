"""Provides an empty online store of each available kind."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from pathlib import Path
from uuid import uuid4

from tondo.app.installation.compose import Platform
from tondo.app.installation.settings import load_settings
from tondo.examples.bench.local_servers import has_redis, run_redis
from tondo.features.online.backends import OnlineSettings, cassandra_database

Variables = Mapping[str, str]
"""The environment variables that configure an installation."""
_DROP_TIMEOUT_S = 60.0


@contextmanager
def temporary_stores(folder: Path, settings: OnlineSettings) -> Iterator[dict[str, Variables]]:
    """Yields the settings of each store by name.

    Redis needs ``redis-server`` on the PATH. Cassandra must be one of the stores in ``settings``,
    and gets a temporary keyspace.
    """
    folder.mkdir(parents=True, exist_ok=True)
    stores: dict[str, dict[str, object]] = {"embedded": {}}
    with ExitStack() as stack:
        if has_redis():
            stores["redis"] = {"redis_url": f"redis://{stack.enter_context(run_redis(folder))}/0"}
        if "cassandra" in settings.stores:
            keyspace = f"tondo_bench_{uuid4().hex[:8]}"
            scratch = settings.model_copy(update={"cassandra_keyspace": keyspace})
            session = cassandra_database(scratch).session
            stack.callback(
                session.execute, f"DROP KEYSPACE IF EXISTS {keyspace}", timeout=_DROP_TIMEOUT_S
            )
            stores["cassandra"] = {k: v for k, v in scratch if k.startswith("cassandra_")}
        yield {
            name: {f"TONDO_ONLINE_{k.upper()}": str(v) for k, v in {"store": name, **own}.items()}
            for name, own in stores.items()
        }


def open_installation(home: Path, variables: Variables) -> Platform:
    """Opens an installation that has only these settings."""
    return Platform(load_settings(None, {**variables, "TONDO_HOME": str(home)}))
