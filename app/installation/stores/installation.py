"""What all stores are opened from."""

from __future__ import annotations

import functools
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING

from tondo.app.access.roles import Identity
from tondo.app.installation.cluster import Cluster, running_cluster
from tondo.app.installation.home import Home
from tondo.app.installation.other_nodes import home_placement
from tondo.app.installation.settings import (
    Settings,
    StateSettings,
)
from tondo.features.system.clock import Clock, SystemClock
from tondo.features.user_code.locations import register_store
from tondo.features.values.timestamps import from_epoch_micros
from tondo.training.gallery.database_file import SqliteFile

if TYPE_CHECKING:
    from tondo.features.system.storage import Storage
    from tondo.serving.tracing.tracer import RequestTracer
    from tondo.training.gallery.database import Database as StateDatabase
    from tondo.training.stored import StoredFolders

_EXCHANGE_DIR = "exchange"
"""The object storage folder for temporary files that running tasks exchange."""


@dataclass(frozen=True, slots=True)
class Installation:
    """An installation's settings, home directory, clock and cluster.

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

    def require_primary(self) -> None:
        """Raises Conflict or Unavailable if another region may be the primary."""
        self.settings.online.require_primary()

    def traces(self) -> RequestTracer | None:
        """Returns this process's tracer, or None if no collector is configured."""
        if not self.settings.traces.url:
            return None
        from tondo.serving.tracing.tracer import create_tracer

        return create_tracer(self.settings.traces.url, self.settings.traces.rate)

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

    def database(self, file: Path) -> StateDatabase:
        """Returns a store's database: SQLite at ``file``, or the matching PostgreSQL schema."""
        settings = self.settings.state
        return state_schema(settings, f"tondo_{file.stem}") if settings.url else SqliteFile(file)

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


@functools.cache
def state_schema(settings: StateSettings, name: str) -> StateDatabase:
    """Returns a schema in the PostgreSQL state database, cached per process."""
    from tondo.app.installation.postgres import PostgresSchema

    return PostgresSchema(settings.url, name, settings.password_file)
