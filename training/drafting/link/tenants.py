"""Finds ids that are only unique within a tenant, as when each store numbers its customers."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from tondo.features.findings import Finding
from tondo.training.drafting.link.links import Link, Links
from tondo.training.drafting.options.arguments import FILE_SCOPE, InitOptions
from tondo.training.drafting.profile.key_names import is_entity_name, is_primary_key_name
from tondo.training.drafting.profile.measures import (
    group_agreement,
    is_numeric,
    is_unique,
    key_codes,
)
from tondo.training.drafting.tables import ColumnName, Table

_MIN_REPEATS, _MIN_AGREEMENT = 10, 0.3


def with_tenants(
    tables: Mapping[str, Table], links: Links, options: InitOptions
) -> tuple[Links, list[Finding]]:
    """Returns the links with each key's tenant, which are linked too, and what was decided."""
    scopes = {key: (tenant, "") for key, tenant in options.within.items()}
    # In a forecast or for events, --key store,item names a pair, whatever the items' numbers are.
    if len(options.key) == 2 and not (options.ahead or options.events):
        tenant, name = sorted(
            options.key, key=lambda n: tables[options.main].columns[n].distinct_count
        )
        if not is_unique(tables[options.main], options.key) and not _is_listed(
            tables, links, (options.main, name)
        ):
            scopes.setdefault((options.main, name), (tenant, "Both were passed to --key"))
    for key in sorted(links.columns()):
        is_settled = scopes.keys() & set(links.equivalent_keys(key))
        if not is_settled and (tenant := _find_tenant(tables, links, key, options)):
            scopes[key] = tenant, f"In {key[0]}, both are needed to tell entities apart"
    findings = []
    for (table, name), (tenant, reason) in scopes.items():
        if tenant not in ("", FILE_SCOPE):
            links = _with_tenant(tables, links, (table, name), tenant)
            hint = reason and f"{reason}. If that is wrong, add --within {table}.{name}=none."
            findings.append(
                Finding("inferred", f"{table}.{name} is only unique within its {tenant}", hint)
            )
    return _without_shortcuts(tables, links), findings


def _is_listed(tables: Mapping[str, Table], links: Links, key: ColumnName) -> bool:
    return any(is_unique(tables[table], [name]) for table, name in links.equivalent_keys(key))


def _find_tenant(
    tables: Mapping[str, Table], links: Links, key: ColumnName, options: InitOptions
) -> str:
    """Returns the column that completes a key, if a linked table has it too."""
    table, column = tables[key[0]], tables[key[0]].columns[key[1]]
    repeats = column.non_null_count - column.distinct_count
    is_primary = is_primary_key_name(key[1], key[0])
    is_history = not is_primary and table.name != options.main and is_entity_name(key[1])
    if not (is_primary or is_history) or repeats < _MIN_REPEATS or _is_listed(tables, links, key):
        return ""
    others = [tables[name] for name, _ in links.equivalent_keys(key) if name != table.name]
    completes_key = _is_unique_within if is_primary else _agree_only_within
    candidates = (
        name
        for name, each in table.columns.items()
        if each.has_key_type and 1 < each.distinct_count <= table.rows / _MIN_REPEATS
        # An entity has a row for each year, and is still the same one.
        if name not in (key[1], options.label, *table.time_parts) and not each.has_years
        if any(_tenant_column(other, links, (table.name, name)) for other in others)
        if completes_key(table, key[1], name)
    )
    return next(candidates, "")


def _is_unique_within(table: Table, name: str, tenant: str) -> bool:
    return is_unique(table, [name, tenant])


def _agree_only_within(table: Table, name: str, tenant: str) -> bool:
    """Checks whether an id's rows have similar numbers in each tenant, but not across tenants."""
    codes = [key_codes(table, key) + 1 for key in ([name, tenant], [name], [tenant])]
    for column in table.columns.values():
        if is_numeric(column) and column.name not in (name, tenant):
            both, *alone = (group_agreement(each, column.floats) for each in codes)
            if both > max(_MIN_AGREEMENT, 1.5 * sum(alone)):
                return True
    return False


def _tenant_column(table: Table, links: Links, tenant: ColumnName) -> str:
    """Returns the column of ``table`` that corresponds to another table's tenant, or ""."""
    if tenant[1] in table.columns and table.columns[tenant[1]].as_key.has_key_type:
        return tenant[1]
    names = [name for each, name in links.equivalent_keys(tenant) if each == table.name]
    return names[0] if len(names) == 1 else ""


def _with_tenant(tables: Mapping[str, Table], links: Links, key: ColumnName, tenant: str) -> Links:
    tenants = {
        k: _tenant_column(tables[k[0]], links, (key[0], tenant)) for k in links.equivalent_keys(key)
    }
    certain, mismatched = [*links.certain], {**links.mismatched}
    for link in (each for each in links.certain if each.source in tenants):
        source, target = ((end[0], tenants[end]) for end in (link.source, link.target))
        if lacking := [table for table, column in (source, target) if not column]:
            certain.remove(link)
            mismatched[link] = f"{lacking[0]} has no {tenant} column to disambiguate {key[1]}"
        elif Link(source, target) not in certain:
            certain.append(Link(source, target))
    found = {each: column for each, column in tenants.items() if column}
    return replace(
        links, certain=certain, mismatched=mismatched, tenants={**links.tenants, **found}
    )


def _without_shortcuts(tables: Mapping[str, Table], links: Links) -> Links:
    """Removes links by the tenant alone between tables that other keys connect too."""
    tenants = {(key[0], tenant) for key, tenant in links.tenants.items()}
    shortcuts = [
        link
        for link in links.certain
        if {link.source, link.target} <= tenants and link not in links.named
        if len(links.between(link.source[0], link.target[0])) == 1
        if not any(is_unique(tables[table], [name]) for table, name in (link.source, link.target))
    ]
    others = Links([link for link in links.certain if link not in shortcuts])
    needed = [k for k in shortcuts if k.target[0] not in others.reachable_tables(k.source[0])]
    return replace(links, certain=[*others.certain, *needed])
