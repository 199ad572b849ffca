"""The composition root, which builds the configured implementation of each store."""

from __future__ import annotations

import functools
import os
import shutil
import sqlite3
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import TYPE_CHECKING

from tondo.app.access.keys import KeyFile
from tondo.app.access.roles import Identity
from tondo.app.catalog.changes import Put
from tondo.app.catalog.definitions import build_library, extract_views
from tondo.app.catalog.kept_views import frozen_reason, superseded_views, was_applied
from tondo.app.catalog.names import MODEL, VIEW, Names, kinds_of, project_qualified_views
from tondo.app.catalog.resources import DEFINITIONS
from tondo.app.catalog.store import Catalog
from tondo.app.catalog.view_versions import (
    ActiveDefinitions,
    versions_in_use,
    view_version_consumers,
)
from tondo.app.installation.cluster import Cluster, running_cluster
from tondo.app.installation.disks import is_shared
from tondo.app.installation.home import Home
from tondo.app.installation.other_nodes import home_placement, sync_home
from tondo.app.installation.private_files import protect_installation
from tondo.app.installation.settings import (
    Settings,
    StateSettings,
    config_file,
    load_settings,
    parse_saved_settings,
)
from tondo.app.installation.table_size import TableSize
from tondo.features.definitions.fingerprint import derivation_digest
from tondo.features.definitions.library import Library
from tondo.features.definitions.sources import Source
from tondo.features.durations import MILLISECOND, SECOND
from tondo.features.errors import DamagedData, Unavailable
from tondo.features.offline.tables.lake_location import LakeLocation, previous_locations
from tondo.features.online.backends import ONLINE_STORES
from tondo.features.stream.backends import pin_log_backend
from tondo.features.system.clock import Clock, SystemClock
from tondo.features.system.keyring import Keyring
from tondo.features.system.ray_internals import refresh_auth_mode
from tondo.features.system.settings_types import EMBEDDED
from tondo.features.user_code.locations import register_store
from tondo.features.values.timestamps import from_epoch_micros
from tondo.serving.models.desired import load_state, save_state
from tondo.training.gallery.database_file import SqliteFile

if TYPE_CHECKING:
    from tondo.features.definitions.views import FeatureView
    from tondo.features.offline.iceberg import IcebergLake
    from tondo.features.offline.iceberg.publishing import CatalogPublisher
    from tondo.features.offline.tables.maintenance import MaintainedLake
    from tondo.features.online.placement import PlacedStore, Placement
    from tondo.features.online.reads.invalidation import ChangeFeed
    from tondo.features.online.redis import RedisTier
    from tondo.features.online.store import OnlineReads, OnlineStore
    from tondo.features.stream.log import EventLog
    from tondo.features.stream.snapshots import CheckpointSnapshots
    from tondo.features.system.storage import Storage
    from tondo.features.user_code.store import CodeStore
    from tondo.serving.tracing.tracer import RequestTracer
    from tondo.training.artifacts import ArtifactStore
    from tondo.training.gallery import Gallery
    from tondo.training.gallery.database import Database as StateDatabase
    from tondo.training.gallery.sql import SqlGallery
    from tondo.training.stored import StoredFolders

_EXCHANGE_DIR = "exchange"
"""The object storage folder for temporary files that running tasks exchange."""
_BREAKER_FAILURE_THRESHOLD = 3
"""The number of consecutive online store failures that opens the circuit breaker."""
_BREAKER_GRACE_US = 20 * MILLISECOND
"""The time that failing calls may consume before the circuit breaker opens."""
_COPY_INTERVAL_S = 300


@dataclass(frozen=True, slots=True)
class Platform:
    """A Tondo installation: its settings, its home directory and factories for its stores.

    Attributes:
        project: The project that names are resolved against. ``*`` uses stored names unchanged.
        config: The path of the settings file, if known.
        identity: If set, names resolve only to resources that this caller can view.
    """

    settings: Settings
    clock: Clock = field(default_factory=SystemClock)
    project: str = ""
    config: str = ""
    identity: Identity | None = None

    def __post_init__(self) -> None:
        # Definitions hold only digests, and are evaluated far below any code that has a platform.
        register_store(self._code_location)

    @property
    def home(self) -> Home:
        """The layout of the home directory."""
        return Home(self.settings.home)

    @property
    def ray_folder(self) -> Path:
        """The folder for Ray's session files."""
        return Path(self.settings.ray.temp_dir or "/tmp/ray")

    def cluster(self) -> Cluster | None:
        """Returns the installation's running cluster, or None if the platform is down."""
        return running_cluster(self.home.cluster)

    @property
    def lake_location(self) -> LakeLocation:
        """The location of the lake's tables and catalog."""
        storage_url, state_uri = (
            self.settings.storage.url.rstrip("/"),
            self.settings.state.sqlalchemy_uri,
        )
        return LakeLocation(
            self.home.lake.absolute(),
            storage_url and f"{storage_url}/lake",
            state_uri,
            self.settings.online.require_primary,
            Keyring(self.home.erasure_secrets.absolute()),
        )

    @property
    def has_lake(self) -> bool:
        """Whether the lake may already exist. Unlike ``lake()``, this never creates it."""
        return bool(self.settings.state.url) or self.home.lake.exists()

    def lake(self) -> MaintainedLake:
        """Opens the lake."""
        return self.iceberg_lake()

    def iceberg_lake(self) -> IcebergLake:
        """Opens the lake for work that writes its files directly."""
        from tondo.features.offline.iceberg import IcebergLake

        self.home.make()
        return IcebergLake(self.lake_location, self.clock)

    def table_publisher(self) -> CatalogPublisher:
        """Returns a publisher for the external Iceberg catalog named by ``lake.catalog``."""
        from tondo.features.offline.iceberg import IcebergLake

        settings = self.settings.lake
        lake = IcebergLake(self.lake_location, self.clock)
        return lake.publisher(settings.catalog, settings.catalog_prefix)

    @property
    def has_online_store(self) -> bool:
        """Whether online features may exist. Unlike ``online()``, this never creates a store."""
        return bool(self.settings.online.servers) or self.home.online.exists()

    def online(self) -> PlacedStore:
        """Opens the online store, which routes each view to one of the configured stores."""
        from tondo.features.online.placement import PlacedStore

        # Even a single store is wrapped, because it may contain redirects for views that moved.
        stores = {name: self.online_backend(name) for name in self.settings.online.stores}
        return PlacedStore(stores, self._placement())

    def _placement(self) -> Placement:
        from tondo.features.online.placement import Placement

        return Placement(self.settings.online.store, self.settings.online.store_by_view)

    def online_backend(self, name: str) -> OnlineStore:
        """Opens a single store, for health checks. Use ``online()`` to access views."""
        return ONLINE_STORES[name].open(self.settings.online, self.home.online, self.clock)

    def outage_store(self) -> OnlineStore | None:
        """Opens the outage snapshot store, or returns None if the online store is embedded."""
        from tondo.features.online.lmdb import LmdbStore

        return LmdbStore(self.home.outage) if self.settings.online.servers else None

    def outage_reads(self) -> OnlineReads | None:
        """Returns a reader for outage snapshots, using a local copy if they are remote."""
        is_local = not (self.home.copied.exists() or is_shared(self.home.outage))
        if not self.settings.online.servers or is_local:
            return self.outage_store()
        from tondo.features.online.lmdb import CopiedStore

        has_object_storage = bool(self.settings.storage.url)
        local_copy = CopiedStore(
            self._object_storage(self.home.outage) if has_object_storage else self.home.outage
        )
        local_copy.follow(_COPY_INTERVAL_S)
        return local_copy

    def upload_outage_snapshots(self) -> None:
        """Uploads the outage snapshots to object storage, if configured, for other nodes."""
        if not self.settings.storage.url:
            return
        from tondo.features.online.lmdb import share

        storage = self._object_storage(self.home.outage)
        if self.home.outage.exists():
            share(self.home.outage, storage)
        else:
            storage.clear()

    def change_feed(self, store: OnlineReads) -> ChangeFeed:
        """Returns what invalidates the caches in front of a store. It is not yet polling."""
        from tondo.features.online.reads.invalidation import ChangeFeed

        return ChangeFeed(store, self.clock, int(self.settings.stream.flush_s * SECOND))

    def cached_reads(self, store: OnlineReads, changes: ChangeFeed) -> OnlineReads:
        """Wraps an online store reader in the configured shared cache tiers."""
        from tondo.features.online.tiers import BatchedTier, CachedReads

        settings, reader = self.settings.online, store
        if settings.cache_actors:
            from tondo.actors.online.feature_cache import CachePool
            from tondo.app.installation.actor_names import cache_actor_names

            names, deadline_s = cache_actor_names(settings.cache_actors), 2 * settings.deadline_s
            reader = CachePool(names, store, self.clock, deadline_s=deadline_s)
        tier = self.shared_cache()
        if tier is not None:
            ttl_us = int(settings.shared_cache_s * SECOND)
            reader = CachedReads(
                reader, BatchedTier(tier), self.clock, name="L2", life_us=ttl_us, changes=changes
            )
        return reader

    def shared_cache(self) -> RedisTier | None:
        """Returns the Redis cache shared by all replicas, or None if it is not configured."""
        settings = self.settings.online
        if not settings.cache_redis_url:
            return None
        from tondo.features.online.redis import RedisOptions, RedisTier, connect, connect_cluster

        password_file = settings.cache_redis_password_file
        options = RedisOptions(settings.cache_redis_url, settings.cache_deadline_s, password_file)
        connect_to_cluster = functools.partial(connect_cluster, options)
        return RedisTier(connect(options), prefix=settings.redis_prefix, cluster=connect_to_cluster)

    def cache_actor_reads(self) -> OnlineReads:
        """Returns an online store reader with an in-memory cache, for feature cache actors."""
        from tondo.features.online.tiers import CachedReads, MemoryTier

        ttl_us = int(self.settings.online.shared_cache_s * SECOND)
        tier = MemoryTier(self.clock)
        changes = self.change_feed(store := self.store_reads())
        changes.follow(threading.Event())
        return CachedReads(
            store, tier, self.clock, name="cache actor", life_us=ttl_us, changes=changes
        )

    def store_reads(self) -> OnlineReads:
        """Returns an online store reader; each server gets timeouts and its own circuit breaker."""
        from tondo.features.online.placement import PlacedReads

        stores = {name: self._backend_reads(name) for name in self.settings.online.stores}
        return PlacedReads(stores, self._placement())

    def _backend_reads(self, name: str) -> OnlineReads:
        from tondo.features.online.tiers import BatchedReads, Breaker, DeadlineReads, GuardedReads
        from tondo.features.online.tiers.breaker import MAX_WAIT_US

        settings, backend = self.settings.online, ONLINE_STORES[name]
        if backend.server is None:
            return self.online_backend(name)
        slow_threshold_us = int(settings.deadline_s * SECOND) // 4
        breaker = Breaker(
            self.clock,
            failures=_BREAKER_FAILURE_THRESHOLD,
            slow_us=slow_threshold_us,
            patience_us=_BREAKER_GRACE_US,
            probes=2,
        )
        clients = []
        if backend.enforces_deadline:  # a second client, which times out before a request must
            timeout_s = min(settings.deadline_s, MAX_WAIT_US / SECOND)
            hurried = settings.model_copy(update={"deadline_s": timeout_s})
            clients.append((MAX_WAIT_US, backend.open(hurried, self.home.online, self.clock)))
        return BatchedReads(
            GuardedReads(DeadlineReads(self.online_backend(name), clients), breaker)
        )

    def require_primary(self) -> None:
        """Raises Conflict or Unavailable if another region may be the primary."""
        self.settings.online.require_primary()

    def event_log(self, stream: str, partitions: int) -> EventLog:
        """Opens a stream's event log. The caller must close it if it has a ``close`` method.

        Raises Conflict if the stream's existing log has a different partition count or backend.
        """
        settings = self.settings.stream
        self.home.make()
        pin_log_backend(self.home.log / stream, settings)
        return settings.backend.open(settings, stream, partitions, self.clock, self.home.log)

    def snapshots(self, stream: str, partition: int) -> CheckpointSnapshots:
        """Opens the checkpoint snapshot store for a stream partition."""
        from tondo.features.stream.snapshots import CheckpointSnapshots
        from tondo.training.artifacts import LocalArtifacts

        folder = self.home.snapshots / stream / str(partition)
        local_store = CheckpointSnapshots(folder, LocalArtifacts(folder))
        if not self.settings.storage.url:
            return local_store
        from tondo.features.stream.snapshots import ObjectMarkerStore
        from tondo.training.stored import StoredArtifacts

        files, marker_storage = (
            self._remote_folders(folder / "files"),
            self._object_storage(folder / "marks"),
        )
        remote_store = CheckpointSnapshots(
            folder, StoredArtifacts(files), ObjectMarkerStore(marker_storage)
        )
        if folder.exists():  # local snapshots that predate object storage
            remote_store.copy_latest_from(local_store)
            shutil.rmtree(folder, ignore_errors=True)  # another process may be doing the same
        return remote_store

    def exchange(self, run_id: str = "") -> str:
        """Returns the URL through which tasks exchange files, or "" if all nodes share a disk."""
        if not self.settings.storage.url or not home_placement(self.home):
            return ""
        url = f"{self.settings.storage.url.rstrip('/')}/{_EXCHANGE_DIR}"
        return f"{url}/runs/{run_id}" if run_id else url

    def clear_exchange(
        self, older_than: int = 0, keep_run: Callable[[str], bool] = lambda run_id: False
    ) -> None:
        """Deletes exchange files older than ``older_than`` µs, or all of them by default."""
        if not self.settings.storage.url:
            return
        storage = self._object_storage(self.home.root / _EXCHANGE_DIR)
        if older_than:
            storage.clear(from_epoch_micros(self.clock.now() - older_than))
            return
        paths = (file.path.removeprefix(f"{storage.root}/").split("/") for file in storage.found())
        for parts in {tuple(path[: 2 if path[0] == "runs" else 1]) for path in paths}:
            if not (parts[0] == "runs" and keep_run(parts[-1])):
                storage.remove("/".join(parts))

    def traces(self) -> RequestTracer | None:
        """Returns this process's tracer, or None if no collector is configured."""
        if not self.settings.traces.url:
            return None
        from tondo.serving.tracing.tracer import create_tracer

        return create_tracer(self.settings.traces.url, self.settings.traces.rate)

    def artifacts(self) -> ArtifactStore:
        """Opens the content-addressed artifact store."""
        if self.settings.storage.url:
            from tondo.training.stored import StoredArtifacts

            return StoredArtifacts(self._remote_folders(self.home.artifacts))
        from tondo.training.artifacts import LocalArtifacts

        return LocalArtifacts(self.home.artifacts)

    def code_store(self) -> CodeStore:
        """Opens the store of code bundles."""
        from tondo.features.user_code.store import CodeStore

        return CodeStore(self._code_location)

    @property
    def _code_location(self) -> str:
        url, folder = self.settings.storage.url.rstrip("/"), self.home.code
        return f"{url}/{folder.name}" if url else str(folder.absolute())

    def _remote_folders(self, folder: Path) -> StoredFolders:
        """Returns the object storage counterpart of a home folder, with a local cache."""
        from tondo.training.stored import LocalCopyCache, StoredFolders

        local_cache = LocalCopyCache(self.home.copies, self.settings.storage.cache_bytes)
        return StoredFolders(self._object_storage(folder), local_cache)

    def _object_storage(self, folder: Path) -> Storage:
        """Returns the object storage location that corresponds to a home folder."""
        from tondo.features.system.storage import open_storage

        root = open_storage(self.settings.storage.url)
        return root.at(folder.relative_to(self.home.root).as_posix())

    def keys(self) -> KeyFile:
        """Opens the API key store."""
        return KeyFile(self.home.keys, self.clock)

    def database(self, file: Path) -> StateDatabase:
        """Returns a store's database: SQLite at ``file``, or the matching PostgreSQL schema."""
        settings = self.settings.state
        return state_schema(settings, f"tondo_{file.stem}") if settings.url else SqliteFile(file)

    @contextmanager
    def catalog(self) -> Iterator[Catalog]:
        """Opens the catalog read-only. Safe to use while another process is writing."""
        with Catalog(self.database(self.home.catalog), self.clock, read_only=True) as catalog:
            yield catalog

    @contextmanager
    def gallery(self) -> Iterator[Gallery]:
        """Opens the model registry read-only; it is empty until a version is registered."""
        from tondo.training.gallery import MemoryGallery
        from tondo.training.gallery.sql import SqlGallery

        database = self.database(self.home.gallery)
        if not database.exists():
            yield MemoryGallery(self.clock)
            return
        with SqlGallery(database, self.clock, read_only=True) as registry:
            yield registry

    def catalog_writer(self, holder: str) -> Catalog:
        """Opens the catalog for exclusive writing; ``holder`` identifies the lock holder."""
        self.require_primary()
        self.home.make()
        return Catalog(self.database(self.home.catalog), self.clock, who=holder)

    def gallery_writer(self, holder: str) -> SqlGallery:
        """Opens the model registry for exclusive writing; ``holder`` identifies the lock holder."""
        self.require_primary()
        self.home.make()
        from tondo.training.gallery.sql import SqlGallery

        return SqlGallery(self.database(self.home.gallery), self.clock, who=holder)

    def copy_gallery(self, target: Platform) -> None:
        """Copies the model registry to another installation."""
        from tondo.training.gallery.sql import copy_gallery

        source = self.database(self.home.gallery)
        if source.exists():
            copy_gallery(source, target.database(target.home.gallery), self.clock)

    def names(self, *namespaces: str) -> Names:
        """Returns a resolver for project-relative names in the given namespaces."""
        kinds = dict.fromkeys(kind for namespace in namespaces for kind in kinds_of(namespace))
        with self.catalog() as catalog:
            return Names(catalog.resources(*kinds, "Project"), self.identity)

    def resolve_name(self, namespace: str, name: str) -> str:
        """Resolves a user-supplied resource name to its stored name."""
        return self.names(namespace).resolve_reference(namespace, name, self.project)

    def resolve_model(self, name: str) -> str:
        """Resolves a project-relative model name to its globally unique name."""
        return self.resolve_name(MODEL, name) if self.project else name

    def resolve_label(self, ref: str) -> str:
        """Resolves the source name in a ``source:column`` label reference."""
        source, colon, column = ref.partition(":")
        return f"{self.resolve_name('Source', source)}{colon}{column}"

    def resolve_features(self, refs: str) -> str:
        """Resolves a feature service name, or references such as ``view:feature,view:*``."""
        return self.names("FeatureService", VIEW).features(refs, self.project)

    def resolve_reference(self, ref: str) -> str:
        """Resolves a reference to a feature service, view, ``view:feature`` or source."""
        return self.names("FeatureService", VIEW, "Source").thing(ref, self.project)

    def library(self) -> Library:
        """Returns all applied definitions, filling in missing source schemas from the lake."""
        with self.catalog() as catalog:
            resources = [stored.resource for stored in catalog.list(*DEFINITIONS)]
            library = build_library(resources, catalog.replaced("FeatureView"))
        return self.with_table_schemas(library)

    def active_definitions(self) -> ActiveDefinitions:
        """Returns the current definitions, plus the consumers of superseded view versions."""
        library = self.library()
        with self.catalog() as catalog, self.gallery() as registry:
            readers = view_version_consumers(catalog, registry)
            if readers.keys() <= {view.fingerprint for view in library.views()}:
                return ActiveDefinitions(library, readers)
            versions = [version for _, version in versions_in_use(catalog, registry)]
        views, history = (
            superseded_views(library, versions, self.artifacts().path),
            self.all_view_versions(),
        )
        kept = [
            each
            for each in views
            if was_applied(each, history) and not frozen_reason(each, library)
        ]
        return ActiveDefinitions(library, readers, kept)

    def all_view_versions(self) -> list[FeatureView]:
        """Returns every view version ever applied, plus the ``project/view`` aliases."""
        with self.catalog() as catalog:
            current_views = catalog.resources("FeatureView")
            return extract_views(
                [*catalog.replaced("FeatureView"), *current_views]
            ) + project_qualified_views(current_views)

    def with_table_schemas(self, library: Library) -> Library:
        """Returns the library with missing source schemas filled in from existing tables."""
        if all(source.schema is not None for source in library.sources()):
            return library
        from tondo.features.offline.tables.lake_events import with_table_schema

        lake = self.lake()
        tables = set(lake.tables())
        untyped_sources = [s for s in library.sources() if s.schema is None and s.table in tables]
        return library.with_schemas(
            {
                s.name: with_table_schema(s, lake).columns
                for s in untyped_sources
                if self.has_current_rows(s)
            }
        )

    def has_current_rows(self, source: Source) -> bool:
        """False if a derived source's table is from other code, whose columns may differ."""
        if source.derived is None:
            return True
        from tondo.features.offline.tables.derived_state import read_state

        state = read_state(self.lake(), source.table)
        return state is not None and state.digest == derivation_digest(source)

    def check_source(self, source: Source) -> None:
        """Raises Conflict if an existing table or embedded log does not match the source.

        External tables are checked in place. Remote logs are checked when they are opened, so
        planning does not need their server.
        """
        from tondo.features.offline.lake import source_table_spec

        if source.at is not None:
            from tondo.features.offline.external.opening import open_external

            open_external(source.external_part).check()
        if self._has_table(source):
            self.lake().describe(source.table).spec.missing_columns(source_table_spec(source))
        stream = source.stream
        if stream and not self.settings.stream.is_on_server and (self.home.log / stream).exists():
            self.event_log(stream, source.partitions)

    def widen_table(self, source: Source) -> None:
        """Adds missing columns to the source's table, if it exists."""
        from tondo.features.offline.lake import source_table_spec

        if self._has_table(source):
            self.lake().create(source_table_spec(source))

    def tables(self) -> list[str]:
        """Returns the names of all lake tables."""
        return list(self.lake().tables()) if self.has_lake else []

    def _has_table(self, source: Source) -> bool:
        return source.table in self.tables()

    def table_sizes(self) -> dict[str, TableSize]:
        """Returns each lake table's row count and size in bytes."""
        if not self.has_lake:
            return {}
        lake = self.lake()
        tables = {name: lake.describe(name) for name in lake.tables()}
        return {name: TableSize(table.rows, table.bytes) for name, table in tables.items()}


def copy_tables(source: Platform, target: Platform, report_progress: Callable[[str], None]) -> None:
    """Copies one installation's lake to another, replacing the target's tables."""
    from tondo.features.offline.iceberg import IcebergLake, copy_lake

    copy_lake(
        IcebergLake(source.lake_location, source.clock), target.lake_location, report_progress
    )


@functools.cache
def state_schema(settings: StateSettings, name: str) -> StateDatabase:
    """Returns a schema in the PostgreSQL state database, cached per process."""
    from tondo.app.installation.postgres import PostgresSchema

    return PostgresSchema(settings.url, name, settings.password_file)


def open_platform(config: Path | None = None, home: Path | None = None) -> Platform:
    """Opens the current installation, or the one at ``home``.

    If the platform is running, its recorded settings are used (except for ``bench``), so that the
    ports match. The cluster's environment variables are also set, because Ray reads them at import
    time.
    """
    environ = os.environ if home is None else {**os.environ, "TONDO_HOME": str(home)}
    settings, file = load_settings(config, environ), config_file(config, environ)
    protect_installation(settings)
    cluster = running_cluster(Home(settings.home).cluster)
    if cluster is None:
        return _relocate_if_moved(Platform(settings, config=file))
    os.environ.update(cluster.environment)
    refresh_auth_mode()
    # A record without this setting must not keep the operator from declaring a proxy.
    tls = {"proxy": settings.tls.proxy, **cluster.settings.get("tls", {})}
    cluster_settings = parse_saved_settings({**cluster.settings, "tls": tls}, cluster.home)
    return Platform(
        cluster_settings.model_copy(update={"bench": settings.bench}), config=file or cluster.config
    )


def platform_at(home: Path) -> Platform:
    """Opens the installation at ``home`` from a cluster process on any node."""
    Home(home).protect()
    sync_home(Home(home))
    cluster = running_cluster(Home(home).cluster)
    if cluster is None:
        return _relocate_if_moved(Platform(load_settings().model_copy(update={"home": home})))
    return Platform(parse_saved_settings(cluster.settings, cluster.home))


def platform_for_copy(platform: Platform, home: Path) -> Platform:
    """Opens a copy of a home with the original's settings, which a job's environment lacks."""
    settings = platform.settings.model_copy(update={"home": home})
    if Home(home).catalog.exists():  # the original may have moved to servers since
        settings = settings.with_local_state()
    if any(Home(home).log.glob("*/partitions")):  # only an embedded log has this file
        stream = settings.stream.model_copy(update={"log": EMBEDDED})
        settings = settings.model_copy(update={"stream": stream})
    return _relocate_if_moved(Platform(settings))


def _relocate_if_moved(platform: Platform) -> Platform:
    """Updates recorded paths if the home was moved or copied; returns the installation."""

    def on_moved(old_url: str) -> None:
        if old_url.startswith("file://"):
            _rewrite_paths(platform, Path(old_url.removeprefix("file://")).parent)

    with suppress(sqlite3.Error, DamagedData, Unavailable):  # opening the lake reports it
        if previous_locations(platform.lake_location):
            from tondo.features.offline.iceberg import IcebergLake

            IcebergLake(platform.lake_location, platform.clock, on_moved)
    return platform


def _rewrite_paths(platform: Platform, old_home: Path) -> None:
    """Rewrites stored paths after the home has moved, if the new paths exist.

    This includes the package paths that replicas load at startup, before the control loop's first
    push.
    """
    home = platform.home
    if home.catalog.exists():
        lock_holder = "a command that updates the paths of a moved home"
        with Catalog(home.catalog, platform.clock, who=lock_holder) as catalog:
            updates = []
            for stored_resource in catalog.list():
                origin = stored_resource.resource.origin
                if (path := _rebase_path(origin, old_home, home.root)) != origin:
                    updates.append(
                        Put(replace(stored_resource.resource, origin=path), stored_resource.version)
                    )
            catalog.write(updates, actor=f"moved from {old_home}")
    with suppress(DamagedData):  # a replica reports it, and waits for the control loop
        state = load_state(home.serving_state)
        if state is not None:
            models = (
                replace(m, path=_rebase_path(m.path, old_home, home.root)) for m in state.models
            )
            save_state(home.serving_state, replace(state, models=tuple(models)))


def _rebase_path(old_path: str, old_home: Path, new_home: Path) -> str:
    """Rebases a path onto the new home. Returns ``old_path`` if the new path does not exist."""
    if not old_path:
        return old_path
    relative_path = os.path.relpath(
        Path(old_path).resolve(), old_home.parent.resolve() / old_home.name
    )
    path = os.path.normpath(new_home.parent.resolve() / new_home.name / relative_path)
    return path if os.path.exists(path) else old_path
