"""Opens the lake."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING

from tondo.app.installation.stores.installation import Installation
from tondo.app.installation.table_size import TableSize
from tondo.features.definitions.fingerprint import derivation_digest
from tondo.features.definitions.library import Library
from tondo.features.definitions.sources import Source
from tondo.features.offline.tables.lake_location import LakeLocation
from tondo.features.system.keyring import Keyring
from tondo.features.values.dtypes import DType

if TYPE_CHECKING:
    from tondo.features.offline.iceberg import IcebergLake
    from tondo.features.offline.iceberg.publishing import CatalogPublisher
    from tondo.features.offline.tables.maintenance import MaintainedLake


class OfflineStores(Installation):
    """The lake, and the external catalog that its tables are published to."""

    __slots__ = ()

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

    def tables(self) -> list[str]:
        """Returns the names of all lake tables."""
        return list(self.lake().tables()) if self.has_lake else []

    def table_sizes(self) -> dict[str, TableSize]:
        """Returns each lake table's row count and size in bytes."""
        if not self.has_lake:
            return {}
        lake = self.lake()
        tables = {name: lake.describe(name) for name in lake.tables()}
        return {name: TableSize(table.rows, table.bytes) for name, table in tables.items()}

    def widen_table(self, source: Source) -> None:
        """Adds missing columns to the source's table, if it exists."""
        from tondo.features.offline.lake import source_table_spec

        if self._has_table(source):
            self.lake().create(source_table_spec(source))

    def _has_table(self, source: Source) -> bool:
        return source.table in self.tables()

    def with_table_schemas(self, library: Library) -> Library:
        """Returns the library with missing source schemas filled in from existing tables."""
        untyped_sources = [source for source in library.sources() if source.schema is None]
        return (
            library.with_schemas(self.table_schemas(untyped_sources))
            if untyped_sources
            else library
        )

    def table_schemas(self, sources: Sequence[Source]) -> dict[str, Mapping[str, DType]]:
        """Returns the columns of those sources without a schema whose table has them."""
        from tondo.features.offline.tables.lake_events import with_table_schema

        lake = self.lake()
        tables = set(lake.tables())
        return {
            source.name: with_table_schema(source, lake).columns
            for source in sources
            if source.table in tables and self.has_current_rows(source)
        }

    def has_current_rows(self, source: Source) -> bool:
        """False if a derived source's table is from other code, whose columns may differ."""
        if source.derived is None:
            return True
        from tondo.features.offline.tables.derived_state import read_state

        state = read_state(self.lake(), source.table)
        return state is not None and state.digest == derivation_digest(source)


def copy_tables(
    source: OfflineStores, target: OfflineStores, report_progress: Callable[[str], None]
) -> None:
    """Copies one installation's lake to another, replacing the target's tables."""
    from tondo.features.offline.iceberg import IcebergLake, copy_lake

    copy_lake(
        IcebergLake(source.lake_location, source.clock), target.lake_location, report_progress
    )
