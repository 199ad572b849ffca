"""The composition root: opens an installation, with the configured kind of each store."""

from __future__ import annotations

import os
import sqlite3
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from tondo.app.catalog.changes import Put
from tondo.app.catalog.store import Catalog
from tondo.app.installation.cluster import running_cluster
from tondo.app.installation.home import Home
from tondo.app.installation.other_nodes import sync_home
from tondo.app.installation.private_files import protect_installation
from tondo.app.installation.settings import (
    config_file,
    load_settings,
    parse_saved_settings,
)
from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.app.installation.stores.online import OnlineStores
from tondo.features.definitions.sources import Source
from tondo.features.errors import DamagedData, Unavailable
from tondo.features.offline.tables.lake_location import previous_locations
from tondo.features.system.ray_internals.connection import refresh_auth_mode
from tondo.features.system.settings_types import EMBEDDED
from tondo.serving.models.desired import load_state, save_state


class Platform(MetadataAndLake, OnlineStores):
    """A Tondo installation with all its stores."""

    __slots__ = ()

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
