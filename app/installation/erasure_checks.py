"""Refuses changes of definitions that would bring erased rows back."""

from __future__ import annotations

from collections.abc import Sequence

import orjson

from tondo.app.catalog.inventory import Inventory
from tondo.app.catalog.resources import Resource
from tondo.app.errors import Conflict
from tondo.app.installation.home import Home
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.installation.stores.offline import OfflineStores
from tondo.features.definitions.derivations import upstream_sources
from tondo.features.definitions.sources import Source
from tondo.features.erasures.erased_keys import ErasedKeys
from tondo.features.erasures.ledger import ErasureLedger
from tondo.features.erasures.rules import ErasureRule, KeyColumns
from tondo.features.offline.external.opening import open_external
from tondo.features.offline.memory import MemoryLake
from tondo.features.offline.stored_events import EventTable
from tondo.features.offline.tables.lake_events import LakeEvents, with_table_schema


def sources_with_keys(
    platform: MetadataStores, ledger: ErasureLedger, changed: Sequence[Resource]
) -> list[tuple[Source, str, KeyColumns]]:
    """Returns the changed sources that had an erased key so far, with its rule and columns."""
    with platform.catalog() as catalog:
        applied = (each.definition for each in catalog.resources("Source"))
    current = {each.name: each for each in applied if isinstance(each, Source)}
    return [
        (source, name, columns)
        for source in (each.definition for each in changed)
        if isinstance(source, Source) and source.derived is None
        for name, rule in ledger.rules.items()
        for former in [current.get(source.name, source)]
        for columns in rule.columns_of(former)
        if columns.types and (former is source or {*columns.names} <= {*(former.schema or ())})
    ]


def check_keeps_key(
    platform: OfflineStores, source: Source, rule: ErasureRule, former: KeyColumns
) -> None:
    """Raises Conflict if a source no longer has any of a rule's key columns."""
    if rule.entity_names and not _has_key(platform, source, rule):
        entity, names = rule.entity_names[0], ", ".join(former.names)
        raise Conflict(
            f"without column {names}, source {source.name!r} would let erased rows in",
            f"Declare {names} in its schema. If the column has a new name, add a view of entity "
            f"{entity} whose key= names it. If the rows no longer identify anybody, give the "
            "source a new name and table.",
        )


def _has_key(platform: OfflineStores, source: Source, rule: ErasureRule) -> bool:
    candidates = rule.columns_of(source)
    if not candidates or source.schema is None:
        return bool(candidates)
    names = set(source.columns)
    if not source.has_lake_table:
        names.update(open_external(source, platform.lake()).erased.undeclared_keys)
    return any(names.issuperset(each.names) for each in candidates)


def check_no_erased_rows(
    platform: OfflineStores,
    ledger: ErasureLedger,
    source: Source,
    new_columns: Sequence[KeyColumns],
) -> None:
    """Raises Conflict if rows of erased keys got in before their column was known as a key."""
    key_names = {
        name for each in new_columns if each.address == source.table for name in each.names
    }
    if not key_names or (source.has_lake_table and source.table not in platform.tables()):
        return
    lake = platform.lake()
    table: EventTable
    if source.has_lake_table:
        source, table = with_table_schema(source, lake), LakeEvents(lake, source.table)
        hint = (
            "Give the source a new table=, and load its rows again, which leaves those out. Or "
            "first erase those keys again, with --project and the folder of these definitions."
        )
    else:
        table = open_external(source, MemoryLake())
        hint = "Apply the definition that reads the column as the key, which hides those rows."
    names = {*key_names, source.event_time, source.available_at}.intersection(table.names())
    erased = ErasedKeys(source, ledger)
    if any(erased.mask(rows).any() for rows in table.pieces(table.latest(), sorted(names))):
        raise Conflict(
            f"{source.table} has rows from before an erasure, with an erased key in "
            f"{', '.join(sorted(key_names))}",
            hint,
        )


def reported_tables(home: Home, inventory: Inventory) -> set[str]:
    """Returns the tables in which incomplete erasures may have left keys, with their inputs."""
    proofs = (orjson.loads(path.read_bytes()) for path in home.erasures.glob("*.json"))
    tables = {table for proof in proofs for table in proof.get("unresolvedTables", ())}
    sources = (source for source in inventory.current_sources() if source.table in tables)
    return {each.table for source in sources for each in (source, *upstream_sources(source))}
