"""Reads the inventory of an installation: its definitions, drafts and other tables."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from typing import Any

from tondo.app.catalog.inventory import INVENTORY_KINDS, BatchTable, Inventory, OwnedVersion
from tondo.app.catalog.key_lineage import KeyLineage
from tondo.app.catalog.row_origins import origins_from_summary
from tondo.app.data.features import kept_tables
from tondo.app.errors import TondoError
from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.app.installation.stores.offline import OfflineStores
from tondo.app.installation.table_owners import TABLE_PROJECT_KEY
from tondo.app.models.runs import all_drafts
from tondo.features.definitions.sources import Source
from tondo.features.definitions.subject import is_compound
from tondo.features.derived.side_tables import in_side_table
from tondo.features.offline.external.opening import open_external
from tondo.features.values.dtypes import DType, from_arrow
from tondo.serving.prediction_logs.buffer import LOG_PREFIX


def read_inventory(platform: MetadataAndLake) -> Inventory:
    """Builds an inventory from the installation's catalog and lake."""
    with platform.catalog() as catalog:
        former_resources = [
            resource for kind in INVENTORY_KINDS for resource in catalog.replaced(kind)
        ]
        former_resources[:0] = all_drafts(platform.home)  # their runs have copied rows too
        inventory = Inventory(catalog.list(*INVENTORY_KINDS, "Run"), former_resources)
    inventory.batches.update(_batch_tables(platform))
    _add_side_tables(platform, inventory)
    return inventory


def with_undeclared_keys(source: Source, lineage: KeyLineage) -> Source:
    """Adds to a source the entity's key columns that only its external table has."""
    names = {name for columns in lineage.table(source.table).erased for name in columns}
    if source.at is None or source.schema is None or names <= source.schema.keys():
        return source
    table = open_external(source.external_part)
    try:
        headers, types = table.find_undeclared(names), table.infer_columns()
    except TondoError:  # it may have no key at all, and every later read skips the erased ones
        return source
    keys = {name: types[header] for name, header in headers.items() if header in types}
    return source.with_schema({**source.schema, **keys}) if keys else source


def add_undeclared_keys(lineage: KeyLineage) -> bool:
    """Adds to the inventory the key columns of external tables. Returns whether it found any."""
    has_found = False
    for versions in lineage.inventory.sources.values():
        latest = versions[-1]
        if (
            latest.is_current
            and (source := with_undeclared_keys(latest.item, lineage)) != latest.item
        ):
            versions.insert(0, OwnedVersion(source, latest.project, is_current=False))
            has_found = True
    return has_found


def _add_side_tables(platform: MetadataAndLake, inventory: Inventory) -> None:
    """Adds the tables of earlier definitions, also those that the erasure's own runs will start."""
    derived = [
        each for versions in inventory.sources.values() for each in versions if each.item.derived
    ]
    if not derived:
        return
    tables = {*platform.tables(), *kept_tables(platform.active_definitions())}
    for version in derived:
        if (source := in_side_table(version.item)).table in tables:
            inventory.sources[source.name].insert(0, OwnedVersion(source, version.project, False))


def _batch_tables(platform: OfflineStores) -> Iterator[tuple[str, BatchTable]]:
    if not platform.has_lake:
        return
    lake = platform.lake()
    for name in (name for name in lake.tables() if not name.startswith(LOG_PREFIX)):
        table = lake.describe(name)
        if origins := origins_from_summary(table.summary):
            types = {field.name: _dtype_from_arrow(field.type) for field in table.schema}
            yield name, BatchTable(table.summary.get(TABLE_PROJECT_KEY, ""), types, origins)


def _dtype_from_arrow(arrow_type: Any) -> DType:
    """Converts an Arrow type to a dtype, with a fallback for types that sources do not support."""
    with suppress(TondoError):
        return from_arrow(arrow_type)
    return "list<>" if is_compound(arrow_type) else ""
