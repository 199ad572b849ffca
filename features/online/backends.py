"""The online stores that settings can name: their settings, and one entry for each.

No other module branches on a store's name. Drivers are imported only when a store is opened.
"""

from __future__ import annotations

import functools
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Literal, NamedTuple

from pydantic import BeforeValidator, Field, model_validator

from tondo.features.system.clock import Clock
from tondo.features.system.settings_types import (
    EMBEDDED,
    AbsolutePath,
    CommaSeparated,
    Port,
    Seconds,
    Server,
    SettingsGroup,
    has_password,
    require_choice,
    split_commas,
    to_comma_separated,
)

if TYPE_CHECKING:
    from tondo.features.online.cassandra import CassandraStore, Database
    from tondo.features.online.store import OnlineStore


class OnlineBackend(NamedTuple):
    """How one kind of online store is opened, checked and backed up.

    Attributes:
        open: Takes the settings, the home's folder for online data, and a clock. Erasures call the
            store's ``erase``, and their proofs quote its ``remains``.
        server: Where the data is, or None if it is in the folder, which backups copy.
        live_files: How a backup copies the files that change in place, by suffix.
        can_lose_data: Whether it may evict cells, so that ``tondo doctor`` reads every view.
        missed_writes: Returns the incomplete views of each data center, for ``tondo doctor``.
        enforces_deadline: Whether no read exceeds ``deadline_s``, so that requests need no thread.
        lends_redis: Whether Ray and the gateway may keep their state at its ``redis_url`` too.
    """

    open: Callable[[OnlineSettings, Path, Clock], OnlineStore]
    server: Server | None
    live_files: Mapping[str, Callable[[Path, Path], None]] = {}
    can_lose_data: bool = False
    missed_writes: Callable[[OnlineSettings, Clock], Mapping[str, tuple[str, ...]]] | None = None
    enforces_deadline: bool = False
    lends_redis: bool = False


def _to_pairs(value: Any) -> Any:
    """Converts a YAML mapping or list to comma-separated ``key=value`` pairs."""
    if isinstance(value, Mapping):
        value = [f"{key}={item}" for key, item in value.items()]
    return to_comma_separated(value)


class OnlineSettings(SettingsGroup):
    """Settings for the online store and its caches."""

    cache_s: Annotated[float, Field(ge=0, allow_inf_nan=False)]
    cache_bytes: Annotated[int, Field(ge=0)]
    cache_redis_url: Annotated[str, Field(pattern=r"^((redis|rediss|unix)://.*)?$")]
    cache_redis_password_file: AbsolutePath
    cache_deadline_s: Seconds
    cache_actors: Annotated[int, Field(ge=0, le=1_000)]
    shared_cache_s: Annotated[float, Field(gt=0, le=300, allow_inf_nan=False)]
    store: Annotated[str, BeforeValidator(lambda name: require_choice(name, ONLINE_STORES))]
    other_stores: CommaSeparated
    placement: Annotated[str, BeforeValidator(_to_pairs)]
    concurrent_loads: Annotated[int, Field(ge=1)]
    deadline_s: Seconds
    redis_url: Annotated[str, Field(pattern=r"^(redis|rediss|unix)://")]
    redis_prefix: Annotated[str, Field(min_length=1)]
    redis_password_file: AbsolutePath
    cassandra_contact_points: Annotated[str, Field(min_length=1)]
    cassandra_port: Port
    cassandra_data_centre: Annotated[str, Field(min_length=1)]
    cassandra_other_data_centres: str
    cassandra_writes_fail_over: bool
    cassandra_fencing: bool | Literal["auto"]
    cassandra_keyspace: Annotated[str, Field(pattern=r"^[a-z][a-z0-9_]{0,47}$")]
    cassandra_replication: Annotated[int, Field(ge=1)]
    cassandra_user: str
    cassandra_password_file: AbsolutePath
    cassandra_ca_file: AbsolutePath

    @property
    def backend(self) -> OnlineBackend:
        """The entry of the default store."""
        return ONLINE_STORES[self.store]

    @property
    def stores(self) -> tuple[str, ...]:
        """The names of all stores in use, starting with the default."""
        return tuple(dict.fromkeys((self.store, *split_commas(self.other_stores))))

    @property
    def servers(self) -> dict[str, Server]:
        """The servers of the stores in use, by store name."""
        return {name: server for name in self.stores if (server := ONLINE_STORES[name].server)}

    @property
    def store_by_view(self) -> dict[str, str]:
        """The parsed ``placement``."""
        pairs = (pair.partition("=") for pair in split_commas(self.placement))
        return {view.strip(): store.strip() for view, _, store in pairs}

    @property
    def is_fenced(self) -> bool:
        """Whether only the primary region may write. Writes that fail over have no such region."""
        if self.cassandra_fencing == "auto":
            return self._has_regions and not self.cassandra_writes_fail_over
        return self.cassandra_fencing

    @property
    def _has_regions(self) -> bool:
        return "cassandra" in self.stores and bool(self.cassandra_other_data_centres.strip())

    def without_fencing(self) -> OnlineSettings:
        """Returns the settings for a process that only reads, and so needs no primary region."""
        return self.model_copy(update={"cassandra_fencing": False})

    def require_primary(self) -> None:
        """Raises Conflict or Unavailable if another region may be the primary."""
        if self.is_fenced:
            cassandra_database(self).require_primary()

    @model_validator(mode="after")
    def _validate_fencing(self) -> OnlineSettings:
        if self.is_fenced and not self._has_regions:
            raise ValueError("cassandra_fencing needs Cassandra and cassandra_other_data_centres")
        return self

    @model_validator(mode="after")
    def _validate_placement(self) -> OnlineSettings:
        store_by_view = self.store_by_view
        if len(store_by_view) < len(split_commas(self.placement)):
            raise ValueError("placement lists a view twice")
        if not all((*store_by_view, *store_by_view.values())):
            raise ValueError("placement must consist of view=store pairs, such as clicks=redis")
        for store in (*self.stores, *store_by_view.values()):
            if store not in ONLINE_STORES:
                *others, last = ONLINE_STORES
                raise ValueError(f"unknown store {store!r}: use {', '.join(others)} or {last}")
            if store not in self.stores:
                raise ValueError(f"placement uses {store}: add it to other_stores")
        return self

    @model_validator(mode="after")
    def _reject_inline_password(self) -> OnlineSettings:
        for name in ("redis", "cache_redis"):
            if has_password(getattr(self, f"{name}_url")):
                raise ValueError(f"{name}_url contains a password: put it in {name}_password_file")
        return self


def _open_lmdb(settings: OnlineSettings, folder: Path, clock: Clock) -> OnlineStore:
    from tondo.features.online.lmdb import LmdbStore

    return LmdbStore(folder)


def _copy_lmdb_file(path: Path, destination: Path) -> None:
    from tondo.features.online.lmdb.files import copy_file

    copy_file(path, destination)


@functools.cache  # so that each process has one connection pool
def _open_redis(settings: OnlineSettings) -> OnlineStore:
    from tondo.features.online.redis import RedisOptions, RedisStore, connect

    options = RedisOptions(settings.redis_url, settings.deadline_s, settings.redis_password_file)
    return RedisStore(connect(options), prefix=settings.redis_prefix)


def locate_online_redis(settings: OnlineSettings) -> tuple[str, Callable[[], str] | None]:
    """Returns a plain URL for the online Redis and, with Sentinel, a lookup of the primary's."""
    from tondo.features.online.redis import RedisOptions, Sentinels

    options = RedisOptions(settings.redis_url, password_file=settings.redis_password_file)
    return options.client_url(), Sentinels(options).primary_url if options.sentinel_name else None


@functools.cache
def cassandra_database(settings: OnlineSettings) -> Database:
    """Returns the Cassandra session, cached per process."""
    from tondo.features.online.cassandra import CassandraOptions, Database

    contact_points = settings.cassandra_contact_points.split(",")
    other_data_centers = settings.cassandra_other_data_centres.split(",")
    return Database(
        CassandraOptions(
            contact_points=tuple(point.strip() for point in contact_points),
            data_centre=settings.cassandra_data_centre,
            keyspace=settings.cassandra_keyspace,
            port=settings.cassandra_port,
            replication=settings.cassandra_replication,
            deadline_s=settings.deadline_s,
            user=settings.cassandra_user,
            password_file=settings.cassandra_password_file,
            ca_file=settings.cassandra_ca_file,
            other_data_centres=tuple(other.strip() for other in other_data_centers),
            writes_fail_over=settings.cassandra_writes_fail_over,
            fencing=settings.is_fenced,
        )
    )


def _open_cassandra(settings: OnlineSettings, clock: Clock) -> CassandraStore:
    from tondo.features.online.cassandra import CassandraStore

    return CassandraStore(cassandra_database(settings), clock=clock)


def _missed_cassandra_writes(settings: OnlineSettings, clock: Clock) -> dict[str, tuple[str, ...]]:
    has_regions = bool(settings.cassandra_other_data_centres)
    return _open_cassandra(settings, clock).incomplete_views() if has_regions else {}


# Stored markers refer to a store by its position here, so add new ones at the end.
ONLINE_STORES = {
    EMBEDDED: OnlineBackend(
        open=_open_lmdb,
        server=None,
        live_files={"versions.lmdb": _copy_lmdb_file, ".head": _copy_lmdb_file},
    ),
    "redis": OnlineBackend(
        open=lambda settings, folder, clock: _open_redis(settings),
        server=Server(client="redis", address="redis_url", namespace="redis_prefix"),
        can_lose_data=True,
        enforces_deadline=True,
        lends_redis=True,
    ),
    "cassandra": OnlineBackend(
        open=lambda settings, folder, clock: _open_cassandra(settings, clock),
        server=Server(
            client="cassandra", address="cassandra_contact_points", namespace="cassandra_keyspace"
        ),
        missed_writes=_missed_cassandra_writes,
    ),
}
