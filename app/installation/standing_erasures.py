"""Keeps the standing rules of erasures in step with the definitions.

Rows are filtered by table and column, far below any code that knows the definitions. Whatever adds
definitions therefore records here where they put an erased entity's key.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from itertools import chain

from tondo.app.catalog.inventory import INVENTORY_KINDS, EntityId, Inventory
from tondo.app.catalog.key_lineage import KeyLineage
from tondo.app.catalog.resources import Resource, StoredResource
from tondo.app.installation.erasure_checks import (
    check_keeps_key,
    check_no_erased_rows,
    reported_tables,
    sources_with_keys,
)
from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.app.installation.stores.installation import Installation
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.installation.stores.offline import OfflineStores
from tondo.features.definitions.decoding import from_data
from tondo.features.definitions.serial import to_data
from tondo.features.definitions.sources import Source
from tondo.features.definitions.views import Definition, FeatureView
from tondo.features.erasures.ledger import ErasureLedger
from tondo.features.erasures.rules import ErasureRule, KeyColumns, source_addresses
from tondo.features.system.file_locks import file_lock


@contextmanager
def edit_ledger(platform: OfflineStores) -> Iterator[ErasureLedger]:
    """Yields the ledger under a lock, and saves it afterward."""
    platform.home.run.mkdir(parents=True, exist_ok=True)
    with file_lock(platform.home.run / "erased-keys.lock"):
        yield (ledger := ErasureLedger(platform.lake()))
        ledger.save()


def has_erasures(platform: OfflineStores) -> bool:
    """Whether any key has been erased."""
    return platform.has_lake and bool(ErasureLedger(platform.lake()).rules)


def key_columns(lineage: KeyLineage, since: int = 0) -> list[KeyColumns]:
    """Returns the columns of all sources, past and present, that hold an entity's key."""
    found = list[KeyColumns]()
    for table, versions in lineage.sources.items():
        for source in (each.item for each in reversed(versions)):
            for names in lineage.table(table).erased:
                if source.schema is None or source.schema.keys() >= set(names):
                    types = tuple(source.columns[name] for name in names if source.schema)
                    found += (KeyColumns(a, names, types, since) for a in source_addresses(source))
    return sorted(set(found))


def _possible_key_columns(lineage: KeyLineage, since: int) -> set[KeyColumns]:
    """Returns the columns that would hold the key if a source's files, table or topic had them."""
    return {
        KeyColumns(address, names, since=since)
        for table, versions in lineage.sources.items()
        for source in (each.item for each in versions if each.item.derived is None)
        for address in source_addresses(source)
        for names in lineage.table(table).erased
    }


def rule_lineage(inventory: Inventory, rule: ErasureRule, *, include: bool = False) -> KeyLineage:
    """Returns the lineage of a rule's entity, even if that or its project has another name by now.

    With ``include``, undecided columns count as the entity's in the tables that it was erased from.
    """
    choices = dict.fromkeys((each.address for each in rule.erased_columns if include), True)
    project = inventory.current_project_name(rule.project) or inventory.only_project or ""
    entity = from_data(rule.entity)
    if inventory.is_deleted(EntityId(entity.name, project)):
        for version in chain(*inventory.entities.values()):
            has_same_size = len(version.item.keys) == len(entity.keys)
            if version.is_current and version.project == project and has_same_size:
                lineage = KeyLineage(inventory, version.item, choices, project=project)
                if not lineage.entity_names.isdisjoint(rule.entity_names):
                    return lineage
    return KeyLineage(inventory, entity, choices, project=project)


def follow_definitions(platform: MetadataAndLake) -> None:
    """Updates the rules from the applied definitions. This also upgrades their format."""
    if has_erasures(platform):
        with edit_ledger(platform) as ledger:
            _follow(platform, ledger, _read_inventory(platform))


@contextmanager
def keeping_erasures(
    platform: MetadataAndLake, changed: Sequence[Resource], deleted: Collection[str]
) -> Iterator[None]:
    """Makes the rules hold for a change of definitions before the block applies it.

    ``deleted`` has addresses. Raises Conflict if the change would bring erased rows back.
    """
    if not any(each.definition is not None for each in changed):
        yield
        return
    if has_erasures(platform):
        with edit_ledger(platform) as ledger:
            _identify_entities(platform, ledger)
            had_keys = sources_with_keys(platform, ledger, changed)
            planned = _read_inventory(platform, changed, deleted)
            new_columns = _follow(platform, ledger, planned)
            for source, name, columns in had_keys:
                check_keeps_key(platform, source, ledger.rules[name], columns)
            # To finish an erasure that reported such rows, their column must get its view first.
            reported = reported_tables(platform.home, planned) if new_columns else set()
            for source in planned.current_sources():
                if source.has_lake_table and source.table not in reported:
                    check_no_erased_rows(platform, ledger, source, new_columns)
    try:
        yield
    finally:  # the change may have failed, or overlapped with an erasure
        follow_definitions(platform)


def follow_drafts(
    platform: MetadataAndLake, definitions: Iterable[Definition], project: str
) -> None:
    """Makes the rules hold for a project's unapplied definitions, which have their stored names.

    A draft must not decide which rows an applied source has. Raises Conflict if it would read
    erased rows there.
    """
    if not has_erasures(platform):
        return
    drafts = list(definitions)
    if not (sources := [each for each in drafts if isinstance(each, Source)]):
        return
    with edit_ledger(platform) as ledger:
        _identify_entities(platform, ledger)
        inventory = _read_inventory(platform)
        applied = _all_addresses(inventory)
        inventory.add_definitions(drafts, project or inventory.only_project or "")
        viewed = {each.source.table for each in drafts if isinstance(each, FeatureView)}
        external = {each.table for each in sources if each.at} - applied
        before = {name: rule.current_columns for name, rule in ledger.rules.items()}
        new_columns = _follow(platform, ledger, inventory)
        for source in sources:
            if source.table not in external:
                check_no_erased_rows(platform, ledger, source, new_columns)
        for name, rule in ledger.rules.items():
            kept = (each for each in before[name] if each.address not in external & viewed)
            added = (each for each in rule.current_columns if each.address in external)
            rule.current_columns = sorted({*kept, *added})


def _read_inventory(
    platform: MetadataStores, changed: Sequence[Resource] = (), deleted: Collection[str] = ()
) -> Inventory:
    """Returns the definitions as they will be after a change."""
    with platform.catalog() as catalog:
        stored = catalog.list(*INVENTORY_KINDS)
        former = [resource for kind in INVENTORY_KINDS for resource in catalog.replaced(kind)]
    replaced = {*deleted, *(each.address for each in changed)}
    former += [each.resource for each in stored if each.resource.address in replaced]
    current = [each for each in stored if each.resource.address not in replaced]
    current += [StoredResource(each, 0, 0, 0, platform.clock.now()) for each in changed]
    return Inventory(current, former)


def _all_addresses(inventory: Inventory) -> set[str]:
    return {a for each in chain(*inventory.sources.values()) for a in source_addresses(each.item)}


def _follow(
    platform: Installation, ledger: ErasureLedger, inventory: Inventory
) -> list[KeyColumns]:
    """Updates each rule's columns at the addresses of known sources, and returns the new ones."""
    addresses, now, new_columns = _all_addresses(inventory), platform.clock.now(), []
    for rule in ledger.rules.values():
        if rule.entity is None:
            _identify_entity(inventory, rule)
        if rule.entity is None:
            continue
        lineage = rule_lineage(inventory, rule)
        earlier = {each: each.since for each in rule.current_columns}
        declared = {*key_columns(lineage, now)}.difference(rule.erased_columns)
        new_columns += sorted(declared.difference(earlier))
        possible = _possible_key_columns(lineage, now).difference(declared, rule.erased_columns)
        rule.current_columns = sorted(
            [replace(each, since=earlier.get(each, now)) for each in (*declared, *possible)]
            + [each for each in earlier if each.address not in addresses]
        )
        name, names = lineage.entity.name, {*rule.entity_names, *lineage.entity_names}
        rule.entity_names = [name, *sorted(names - {name})]
    return new_columns


def _identify_entities(platform: MetadataStores, ledger: ErasureLedger) -> None:
    """Finds the entities of rules from format 1, before unapplied definitions can mislead that."""
    if any(rule.entity is None for rule in ledger.rules.values()):
        _follow(platform, ledger, _read_inventory(platform))


def _identify_entity(inventory: Inventory, rule: ErasureRule) -> None:
    """Format 1 knew only a table and its columns. Their entity has its key there."""
    for version in (versions[-1] for versions in [*inventory.entities.values()] if versions):
        lineage = KeyLineage(inventory, version.item, {}) if version.item.keys else None
        if lineage is not None and not {*key_columns(lineage)}.isdisjoint(rule.erased_columns):
            rule.entity, rule.project = to_data(version.item), version.project
            return
