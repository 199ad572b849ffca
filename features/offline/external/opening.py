"""Opens a source's external table with the driver for its system."""

from __future__ import annotations

from tondo.features.definitions.external_tables import Delta, Iceberg, Orc, Parquet, Query
from tondo.features.definitions.sources import Source
from tondo.features.erasures.erased_keys import ErasedKeys
from tondo.features.offline.external.table import (
    ExternalTable,
)
from tondo.features.offline.lake import (
    Lake,
)


def open_external(source: Source, lake: Lake | None = None) -> ExternalTable:
    """Opens a source's external table lazily, importing only the driver that it needs.

    Without the lake, which knows the erased keys, only metadata can be read. Raises
    ModuleNotFoundError for a missing extra.
    """
    table = _open_driver(source)
    # With a reader of its own, because the keys may be loaded while the table is being pickled.
    table.erased = ErasedKeys(
        source, lake, find_columns=lambda names: _open_driver(source).find_undeclared(names)
    )
    return table


def last_erasure(source: Source, lake: Lake) -> int:
    """Returns when erasures last changed which rows of an external table are hidden, or 0."""
    return open_external(source.external_part, lake).erased.erased_at


def _open_driver(source: Source) -> ExternalTable:
    location = source.at
    if isinstance(location, Delta):
        from tondo.features.offline.external.delta import DeltaEvents

        return DeltaEvents(source)
    if isinstance(location, Iceberg):
        from tondo.features.offline.external.iceberg import IcebergEvents

        return IcebergEvents(source, location)
    if isinstance(location, Orc):
        from tondo.features.offline.external.orc import OrcEvents

        return OrcEvents(source)
    if isinstance(location, Parquet):
        from tondo.features.offline.external.parquet import ParquetEvents

        return ParquetEvents(source)
    if isinstance(location, Query):
        from tondo.features.offline.external.query import QueryEvents
        from tondo.features.offline.external.query_facts import QueryFacts

        return (QueryFacts if source.has_facts else QueryEvents)(source, location)
    raise TypeError(f"source {source.name!r} is not an external source")
