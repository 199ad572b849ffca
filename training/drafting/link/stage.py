"""Links the tables, and gives their keys matching types."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from tondo.features.findings import Finding
from tondo.training.drafting.link.inference import find_links
from tondo.training.drafting.link.links import Link, Links
from tondo.training.drafting.link.tenants import with_tenants
from tondo.training.drafting.options.arguments import InitOptions
from tondo.training.drafting.profile.event_times import find_event_time, linked_event_time
from tondo.training.drafting.profile.ids import is_id_label
from tondo.training.drafting.profile.key_names import may_be_id_name
from tondo.training.drafting.profile.periods import regular_step
from tondo.training.drafting.steps import functions
from tondo.training.drafting.steps.running import (
    run_step,
    with_integer_keys,
    with_series_key,
)
from tondo.training.drafting.tables import Table


def link_tables(
    tables: Sequence[Table], options: InitOptions
) -> tuple[list[Table], Links, list[Finding]]:
    """Returns the tables with their keys marked, their links, and what was decided about them."""
    by_name = {table.name: table for table in tables}
    links, findings = with_tenants(by_name, find_links(tables, options), options)
    by_name, links = _with_time_series(by_name, links, options)
    keys = {*links.columns(), *options.ids, *((options.main, name) for name in options.key)}
    keys |= {(table, tenant) for (table, _), tenant in links.tenants.items()} | {*links.tenants}
    # Such a column is probably no quantity, although the link is not certain.
    keys |= {
        link.source
        for link in links.possible
        if link.is_likely and link.target[0] not in links.reachable_tables(options.main)
    }
    for name, table in by_name.items():
        ids = [
            n
            for n in table.columns
            if ((name, n) in keys or may_be_id_name(n)) and (name, n) != options.target
        ]
        labels = [
            n
            for n, c in table.columns.items()
            if (name, n) == options.target and options.answer != "value" and is_id_label(c)
        ]
        table = with_integer_keys(table, [*ids, *labels])
        by_name[name] = table.with_columns(
            replace(column, is_key=True)
            for column in table.select(ids)
            if (name, column.name) in keys
        )
    for table_name, name in sorted(links.columns()):
        types = {by_name[t].columns[n].dtype for t, n in links.equivalent_keys((table_name, name))}
        if "str" in types and by_name[table_name].columns[name].dtype == "int":
            change = f"casts {name} to string to match the linked column"
            by_name[table_name] = run_step(
                by_name[table_name], functions.cast, change, column=name, dtype="str"
            )
    return [*by_name.values()], links, findings


def _with_time_series(
    tables: dict[str, Table], links: Links, options: InitOptions
) -> tuple[dict[str, Table], Links]:
    """Links the tables that have a row for each day or hour and no key, such as the weather."""
    used = {
        *links.reachable_tables(options.main),
        *links.apart,
        *(name for name, _ in links.unlinked),
    }
    has_time = linked_event_time(tables[options.main]) and "none" not in options.time
    for table in [
        each
        for each in tables.values()
        if has_time and each.name not in used and not options.events
    ]:
        time = find_event_time(table)
        is_series = time and table.columns[time].is_unique and regular_step(table.columns[time])
        if is_series and table.is_complete and tables[options.main].is_complete:
            pair = [with_series_key(tables[name]) for name in (options.main, table.name)]
            tables = tables | {each.name: each for each, _ in pair}
            link = Link((options.main, pair[0][1]), (table.name, pair[1][1]))
            links = replace(links, certain=[*links.certain, link])
    return tables, links
