"""Explains why tables are not used, and which option would change that."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Sequence

from tondo.app.starter.service.draft.guidance import LINK_BY_REGION_HINT
from tondo.app.starter.service.draft.ids import as_key
from tondo.app.starter.service.draft.key_names import key_stem, table_stems
from tondo.app.starter.service.draft.links import Link, Links
from tondo.app.starter.service.draft.routes import JoinPaths, linked_event_time
from tondo.app.starter.service.draft.snapshots import aligned_period
from tondo.app.starter.service.draft.tables import Table


def explain_unused_tables(
    tables: Sequence[Table], main: str, links: Links, routes: JoinPaths
) -> dict[str, str]:
    """Maps each unused table to the reason why it is unused."""
    reachable_tables = links.reachable_tables(main)
    reasons = {}
    for table in tables:
        name = merge_target = table.name
        while merge_target in routes.merged and merge_target not in routes.unused:
            merge_target = routes.merged[merge_target]
        if name in links.apart:
            reasons[name] = (
                f"it seems to be another split of {main}, like a test set. If "
                f"it is a related table instead, add --link {main}.COLUMN={name}.COLUMN"
            )
        elif name not in reachable_tables:
            reasons[name] = _unlinked_reason(table, main, links, reachable_tables)
        elif name in routes.unused:
            reasons[name] = routes.unused[name]
        elif merge_target in routes.unused:
            reasons[name] = f"it is linked through table {merge_target}, which is not used"
        if name in reasons and routes.previous.get(name, main) != main:
            reasons[name] += _direct_link_hint(name, main, links)
    used_tables = [target for source, target, _ in routes.further if source not in reasons]
    for name in used_tables:
        reasons.pop(name, None)
        used_tables += [
            merged_name
            for merged_name, merge_target in routes.merged.items()
            if merge_target == name
        ]
    return reasons


def _direct_link_hint(name: str, main: str, links: Links) -> str:
    """Returns a hint if an indirectly linked table could link directly to ``main``, or ""."""
    for link, reason in links.mismatched.items():
        if link.tables == {name, main}:
            return f". Note that {reason}"
    for link in links.possible:
        if (link.source[0], link.target[0]) == (main, name):
            return f". If {main} refers to it directly, add --link {shlex.quote(str(link))}"
    return ""


def _unlinked_reason(table: Table, main: str, links: Links, reachable_tables: set[str]) -> str:
    name = table.name

    def would_connect(link: Link) -> bool:
        return name in link.tables and bool(link.tables & reachable_tables)

    for owner, column in sorted(links.unlinked):
        if owner == name or column in table.columns or key_stem(column) in table_stems(name):
            return f"--link {owner}.{column}=none disconnects it"
    for link, reason in links.mismatched.items():
        if would_connect(link):
            return reason
    if candidates := [link for link in links.possible if would_connect(link)]:
        likely_links = [link for link in candidates if link.is_likely] or candidates[:1]
        best_links = {link.source: link for link in reversed(likely_links)}.values()
        options = " ".join(
            f"--link {shlex.quote(str(link))}" for link in sorted(best_links, key=str)
        )
        return f"its keys may match those of another table only by chance. If not, add {options}"
    option = f"--link {main}.COLUMN={name}.COLUMN"
    if other_tables := sorted(links.reachable_tables(name) - {name}):
        table_list = " and ".join(other_tables)
        return f"it is linked to {table_list}, but not to {main}. Add a link with {option}"
    time = linked_event_time(table)
    has_keys = any(as_key(column).has_key_type for column in table.columns.values())
    is_calendar = (
        time
        and table.columns[time].is_unique
        and aligned_period(table.columns[time], table.format.zone or "UTC")
    )
    if is_calendar or (time and not has_keys):
        return (
            f"it has no key in common with {main}, and init cannot link tables by timestamp "
            f"alone ({name}.{time}). {LINK_BY_REGION_HINT}add --link {main}.region={name}.region"
        )
    if not has_keys:
        return f"it has no integer or string column to join on. Add a key of {main} to the file"
    return f"no link could be inferred from column names or values. Add one with {option}"


def link_notes(main: str, links: Links) -> Iterator[str]:
    """Suggests additional links between tables that are already connected."""
    reachable_tables, linked_columns = links.reachable_tables(main), links.columns()
    for link, other_column in links.parallel.items():
        if link.tables <= reachable_tables:
            linked_columns.add(link.source)
            yield (
                f"Not linked: {'.'.join(link.source)}, which may refer to {link.target[0]} as "
                f"{other_column} does. If it does, add --link {shlex.quote(str(link))}."
            )
    for link in links.possible:
        if link.tables <= reachable_tables and link.source not in linked_columns and link.is_likely:
            linked_columns.add(link.source)
            yield (
                f"Not linked: {'.'.join(link.source)}, which may refer to {link.target[0]}. If it "
                f"does, add --link {shlex.quote(str(link))}."
            )
