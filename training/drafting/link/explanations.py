"""Says which tables are joined, and which option would link the others."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Mapping

from tondo.features.findings import Finding
from tondo.training.drafting.link.links import Link, Links
from tondo.training.drafting.link.paths import JoinPaths
from tondo.training.drafting.profile.key_names import key_stem, table_stems
from tondo.training.drafting.profile.measures import is_unique, matching_rows
from tondo.training.drafting.tables import Table


def explain_unused_tables(
    paths: JoinPaths, main: str, unusable: Mapping[str, str]
) -> dict[str, str]:
    """Maps each unused table to its reason. ``unusable`` are those that the screening rejected."""
    links, known = paths.links, {**paths.unused, **unusable}
    reachable_tables, reasons = links.reachable_tables(main), {}
    for name, table in paths.tables.items():
        merge_target = name
        while merge_target in paths.merged and merge_target not in known:
            merge_target = paths.merged[merge_target]
        if name in links.apart:
            reasons[name] = (
                f"it seems to be another split of {main}, like a test set. If "
                f"it is a related table instead, add --link {main}.COLUMN={name}.COLUMN"
            )
        elif name not in reachable_tables:
            reasons[name] = _unlinked_reason(table, main, links, reachable_tables)
        elif name in known:
            reasons[name] = known[name]
        elif merge_target in known:
            reasons[name] = f"it is linked through table {merge_target}, which is not used"
    return reasons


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
    if not any(column.as_key.has_key_type for column in table.columns.values()):
        return f"it has no integer or string column to join on. Add a key of {main} to the file"
    return f"no link could be inferred from column names or values. Add one with {option}"


def link_findings(paths: JoinPaths, main: str, unused: Mapping[str, str]) -> Iterator[Finding]:
    """Describes each join in use, with its unmatched rows, and each table that is not used."""
    links = paths.links
    for nearer, farther, join in paths.joins_in_use(unused):
        left, right = paths.tables[nearer], paths.tables[farther]
        left_keys, right_keys = left.select(join.columns), right.select(join.other_columns)
        counts = [
            f"{count:,} of {table.rows:,} rows of {table.name}"
            for table, a, b in ((left, left_keys, right_keys), (right, right_keys, left_keys))
            if (count := int((matching_rows(a, b) < 0).sum()))
        ]
        message = "Linked: " + " and ".join(f"{nearer}.{a}={farther}.{b}" for a, b in join.pairs)
        message += f", with no match for {' and '.join(counts)}" if counts else ""
        # Unlinking the column that others refer to would remove their links as well.
        is_shared = len(links.equivalent_keys((nearer, join.columns[-1]))) > 2
        table, names = (
            (nearer, join.columns)
            if is_unique(right, join.other_columns) and not is_shared
            else (farther, join.other_columns)
        )
        undo = " ".join(f"--link {shlex.quote(f'{table}.{name}=none')}" for name in names)
        is_named = left_keys[0].distinct_count < 2 or set(join.pairs) & set(
            links.explicit_pairs_between(nearer, farther)
        )
        yield Finding(
            "inferred", message, "" if is_named else f"If that is wrong, add {undo}.", farther
        )
    expected = {
        *links.reachable_tables(main),
        *links.apart,
        *(table for table, _ in links.unlinked),
    }
    for name, reason in unused.items():
        message = f"Not used: {name}, because {reason}."
        is_surprise = name not in expected and "=none" not in reason
        yield (
            Finding("uncertain-key", message, subject=name)
            if is_surprise
            else Finding("not-read", message, subject=name)
        )
