"""Keeps two installations from using the same Redis prefix or Cassandra keyspace."""

from __future__ import annotations

from contextlib import suppress
from secrets import randbits

from tondo.app.errors import Conflict
from tondo.app.installation.home import Home
from tondo.app.installation.stores.online import OnlineStores
from tondo.features.errors import DamagedData, Unavailable
from tondo.features.online.placement import markers
from tondo.features.system.file_locks import file_lock
from tondo.features.system.files import read_or_create


def check_online_stores(platform: OnlineStores) -> None:
    """Raises Conflict if a server's online store belongs to another installation."""
    for name, server in platform.settings.online.servers.items():
        with suppress(Unavailable, DamagedData):  # reads and loads report that themselves
            owner = markers.read_owner(platform.online_backend(name))
            if owner not in (None, _installation_id(platform.home)):
                raise Conflict(
                    f"the {name} online store belongs to another installation",
                    f"Give this one its own online.{server.namespace}. If it replaces the other, "
                    "run: tondo features materialize --all --full",
                )


def claim_online_stores(platform: OnlineStores, *, force: bool = False) -> None:
    """Takes the stores that have no owner or, with ``force``, all. Raises Conflict for others."""
    for name in platform.settings.online.servers:
        platform.home.make()
        platform.home.run.mkdir(mode=0o700, exist_ok=True)
        with file_lock(platform.home.run / "stores.lock"), suppress(Unavailable, DamagedData):
            owner = markers.read_owner(store := platform.online_backend(name))
            if owner is None or (force and owner != _installation_id(platform.home)):
                own_id = read_or_create(platform.home.installation_id, str(randbits(62)))
                markers.set_owner(store, int(own_id))
    check_online_stores(platform)


def _installation_id(home: Home) -> int | None:
    # Creates none: a standby machine must be free to receive the primary's.
    file = home.installation_id
    return int(file.read_text()) if file.exists() else None
