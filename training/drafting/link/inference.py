"""Infers foreign keys between tables from column names and values."""

from __future__ import annotations

import itertools
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace

import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.errors import BadInput
from tondo.training.drafting.link.candidate_keys import (
    HIGH_CARDINALITY,
    HIGH_OVERLAP,
    LOW_OVERLAP,
    MAJORITY_OVERLAP,
    MIN_VALUES,
    CandidateKey,
)
from tondo.training.drafting.link.links import Link, Links, both_directions
from tondo.training.drafting.link.other_splits import is_other_split
from tondo.training.drafting.options.arguments import InitOptions
from tondo.training.drafting.profile.event_times import find_event_time
from tondo.training.drafting.profile.key_names import (
    has_role_prefix,
    is_entity_name,
    key_stem,
    may_be_count_name,
    may_be_id_name,
    table_stems,
)
from tondo.training.drafting.profile.measures import (
    count_keys,
    is_unique,
    matching_rows,
    take_rows,
)
from tondo.training.drafting.tables import ColumnName, Table

_MAX_SHARED_COLUMNS = 6


@dataclass(slots=True)
class _Evidence:
    """The links that the rules have found so far."""

    certain: list[Link]
    possible: list[Link] = field(default_factory=list)
    mismatched: dict[Link, str] = field(default_factory=dict)

    @property
    def links(self) -> Links:
        return Links(self.certain)


def find_links(tables: Sequence[Table], options: InitOptions) -> Links:
    """Returns the links that the user specified and the links inferred from the data.

    Asks about a possible link if it would connect a table that is otherwise unused. Raises
    BadInput if the columns of a named link have no values in common.
    """
    if len(tables) < 2:
        return Links(unlinked=options.unlinked)
    columns = [CandidateKey(table, c.as_key) for table in tables for c in table.columns.values()]
    keys = {key.name: key for key in columns if key.column.has_key_type}
    named = [Link(source, target) for source, target in options.links]
    for link in named:
        if not keys[link.source].string_values & keys[link.target].string_values:
            raise BadInput(
                _describe_mismatch(keys[link.source], keys[link.target]),
                "Pass columns with matching keys to --link, or correct the files.",
            )
    main = next(table for table in tables if table.name == options.main)
    required = {main.name, *(name for link in named for name in link.tables)}
    apart = {
        t.name for t in tables if t.name not in required and is_other_split(t, main, options.label)
    }
    # Joined by its year, a row would see the whole of that year.
    periods = [
        (table.name, name) for table in tables for name in table.time_parts & main.time_parts
    ]
    candidates = [
        key
        for key in keys.values()
        if key.name not in {options.target, *options.unlinked, *periods}
        if key.column.distinct_count > 1 and key.table.name not in apart
    ]
    found = _Evidence([*named])
    _link_by_names([k for k in candidates if all(k.name != link.source for link in named)], found)
    _link_by_values(candidates, found, options.target)
    found.certain = [k for k in found.certain if k in named or not _is_contradicted(k, found, keys)]
    for other in tables:
        if other.name not in found.links.reachable_tables(main.name):
            _link_by_shared_key(main, other, candidates, found)
    for link in [*found.possible]:
        is_unresolved = link.is_likely and link.source not in found.links.columns()
        is_useful = len(link.tables & found.links.reachable_tables(main.name)) == 1 or is_unresolved
        question = f"Does {'.'.join(link.source)} refer to {'.'.join(link.target)}?"
        if is_useful and (answer := options.ask_yes_no(question)) is not None:
            found.possible.remove(link)
            found.certain += [link] if answer else []
    found.certain += _sibling_links(found.certain, keys)
    for table, other in itertools.permutations(tables, 2):
        if other is not main:
            _complete_composite_key(table, other, candidates, found)
    possible = [link for link in found.possible if link not in found.certain]
    return Links(found.certain, possible, found.mismatched, named, apart, options.unlinked)


def _link_by_shared_key(
    main_table: Table, other: Table, keys: Sequence[CandidateKey], found: _Evidence
) -> None:
    """Links same-named columns that form the other table's composite key.

    For example, a weather table may be keyed by origin and time.
    """
    keys_by_name = {key.name: key for key in keys}
    pairs = [
        (source, target)
        for name in other.columns
        if (source := keys_by_name.get((main_table.name, name)))
        and (target := keys_by_name.get((other.name, name)))
        if source.column.dtype == target.column.dtype and not target.is_unique
        if source.fraction_in(target) >= HIGH_OVERLAP
    ][:_MAX_SHARED_COLUMNS]
    time = find_event_time(other, known=LOW_OVERLAP)
    if time and is_unique(other, [time]):
        return  # any columns would identify its rows
    for key in itertools.chain(*(itertools.combinations(pairs, size) for size in (1, 2, 3))):
        main_columns, other_columns = ([pair[side].column for pair in key] for side in (0, 1))
        names = [column.name for column in other_columns]
        if other.rows < HIGH_CARDINALITY or not is_unique(other, [*names, time] if time else names):
            continue
        if (matching_rows(main_columns, other_columns) >= 0).mean() < HIGH_OVERLAP:
            continue
        shared_links = [Link(source.name, target.name, is_likely=True) for source, target in key]
        if len(key) > 1 or other_columns[0].dtype == "str":
            found.certain += shared_links
        else:  # one column of small numbers may have another meaning there
            found.possible[:0] = shared_links
        return


def _complete_composite_key(
    table: Table, other: Table, keys: Sequence[CandidateKey], found: _Evidence
) -> None:
    """Adds the link that completes a partly linked composite key.

    A customer number may only be unique within a company, whose column is not named like a key.
    """
    pairs = found.links.between(table.name, other.name)
    if not pairs or find_event_time(other, known=LOW_OVERLAP):
        return
    key_names, other_key_names = ([pair[side] for pair in pairs] for side in (0, 1))
    if other.rows - count_keys(other, other_key_names) < MIN_VALUES:
        return
    if count_keys(table, key_names) == table.rows:  # the other has the parts of each row
        return
    keys_by_name = {key.name: key for key in keys}

    def match_rate(*extra_names: str) -> float:
        left = [table.columns[name].as_key for name in (*key_names, *extra_names)]
        right = [other.columns[name].as_key for name in (*other_key_names, *extra_names)]
        if any(a.dtype != b.dtype for a, b in zip(left, right, strict=True)):
            return 0.0
        return float((matching_rows(left, right) >= 0).mean())

    for name in (name for name in other.columns if name not in (*key_names, *other_key_names)):
        source, target = keys_by_name.get((table.name, name)), keys_by_name.get((other.name, name))
        if (
            source is None
            or target is None
            or target.column.distinct_count > MAJORITY_OVERLAP * other.rows
        ):
            continue
        if count_keys(other, [*other_key_names, name]) < other.rows:
            continue
        link = Link(source.name, target.name, is_likely=True)
        if match_rate(name) > max(MAJORITY_OVERLAP, HIGH_OVERLAP * match_rate()):
            found.certain.append(link)
            return


def _link_by_names(keys: Sequence[CandidateKey], found: _Evidence) -> None:
    keys_by_stem: dict[str, list[CandidateKey]] = {}
    for key in keys:
        for entity_stem in sorted(key.stems):
            keys_by_stem.setdefault(entity_stem, []).append(key)
    pairs = [
        pair
        for same_stem_keys in keys_by_stem.values()
        for pair in itertools.combinations(same_stem_keys, 2)
    ]
    bare_id_keys = [key for key in keys if not key_stem(key.column.name)]
    same_name_pairs = [
        (a, b)
        for a, b in itertools.permutations(bare_id_keys, 2)
        if a.column.name == b.column.name and b.is_unique
        if a.column.distinct_count < HIGH_OVERLAP * a.column.non_null_count
    ]
    for a, b in dict.fromkeys(pairs):
        source, target = sorted((a, b), key=lambda key: (key.is_primary, key.is_unique))
        if a.table is b.table or (a.is_row_number and b.is_row_number):
            continue
        has_id_name = a.has_id_name or b.has_id_name or may_be_count_name(a.column.name)
        if has_id_name or target.stems & table_stems(target.table.name):
            _add_if_matching(source, target, found)
        else:
            same_name_pairs.append((source, target))
    source_keys = {link.source for link in found.certain}
    for target in (key for key in keys if key.is_primary):
        stems = table_stems(target.table.name)
        if not (target.stems & stems or target.is_unique):
            continue
        for source in keys:
            if source.table is not target.table and source.name not in source_keys:
                _link_by_table_name(source, target, stems, found)
    linked_tables = {link.tables for link in found.certain}
    for source, target in same_name_pairs:  # such as country, or size in two unrelated meanings
        if source in bare_id_keys and any(each.target == source.name for each in found.certain):
            continue  # product_id refers to it, so products.id is not the id of another table
        link = Link(source.name, target.name)
        has_many_values = (
            target.column.dtype == "str" and target.column.distinct_count >= HIGH_CARDINALITY
        )
        is_key = target.is_unique and (
            target.is_primary or target.is_first_column or has_many_values
        )
        is_key = is_key or target.is_serial
        can_link = link.tables not in linked_tables or target.column.dtype == "str"
        if (is_key or has_many_values) and can_link and source.overlap(target) >= MAJORITY_OVERLAP:
            found.certain.append(link)
        elif target.is_unique and source.overlap(target) >= MAJORITY_OVERLAP:
            found.possible.append(link)


def _link_by_table_name(
    source: CandidateKey, target: CandidateKey, stems: frozenset[str], found: _Evidence
) -> None:
    """Links a column named after the target table, like ``country`` to ``countries.name``."""
    name = source.column.name
    if source.stems & target.stems or source.stems & table_stems(source.table.name):
        return
    is_exact = bool(source.stems & stems)
    is_abbreviation = len(key_stem(name)) > 2 and any(
        each.startswith(key_stem(name)) for each in stems
    )
    if not (
        is_exact
        or (is_abbreviation and source.has_id_name)
        or any(has_role_prefix(name, each) for each in stems | target.stems)
    ):
        return
    if source.overlap(target) < MAJORITY_OVERLAP:
        return
    link = Link(source.name, target.name)
    is_last_word = any(
        key_stem(name).rstrip("0123456789").endswith(s) for s in stems | target.stems
    )
    if is_exact or may_be_id_name(name) or source.column.dtype == "str":
        found.certain.append(link)
    elif is_last_word and source.fraction_in(target) >= HIGH_OVERLAP:  # home_team, not team_size
        is_covered = target.fraction_in(source) >= HIGH_OVERLAP
        (found.certain if is_covered else found.possible).append(link)


def _add_if_matching(source: CandidateKey, target: CandidateKey, found: _Evidence) -> None:
    link = Link(source.name, target.name)
    if source.overlap(target) >= LOW_OVERLAP:
        found.certain.append(link)
    elif target.is_primary:  # a phone number need not refer to anything
        found.mismatched[link] = _describe_mismatch(source, target)


def _describe_mismatch(source: CandidateKey, target: CandidateKey) -> str:
    quantifier = "almost no" if source.string_values & target.string_values else "no"
    for difference, padding in (("case or spaces", ""), ("leading zeros", "0")):
        source_values, target_values = (
            {text.strip().casefold().lstrip(padding) for text in key.string_values}
            for key in (source, target)
        )
        if len(source_values & target_values) > 2 * len(
            source.string_values & target.string_values
        ):
            names = f"{'.'.join(source.name)} and {'.'.join(target.name)}"
            return f"{names} have {quantifier} values in common because they differ in {difference}"
    return (
        f"{'.'.join(source.name)} and {'.'.join(target.name)} have {quantifier} values in common "
        f"(for example {source.values[0].as_py()!r} and {target.values[0].as_py()!r})"
    )


def _link_by_values(keys: Sequence[CandidateKey], found: _Evidence, label: ColumnName) -> None:
    """Links columns by value overlap alone, such as ``buyer`` and ``people.id``."""
    source_keys = {link.source for link in found.certain}
    targets = [key for key in keys if key.is_primary and key.name not in source_keys]
    linked_columns, linked_tables = found.links.columns(), {link.tables for link in found.certain}
    # A table that is referred to by its id is not referred to by its name or address as well.
    referred_keys = {link.target[0]: link.target for link in found.certain}
    targets = [key for key in targets if referred_keys.get(key.table.name, key.name) == key.name]
    ranked_links: list[tuple[float, Link]] = []
    for source, target in itertools.product(keys, targets):
        if source.table is target.table or source.name in source_keys:
            continue
        link, is_text = Link(source.name, target.name), source.column.dtype == "str"
        if source.name in linked_columns and not source.is_unique:
            continue
        if Link(target.name, source.name) in found.certain:
            continue
        overlap = source.fraction_in(target)
        if overlap < (MAJORITY_OVERLAP if is_text else HIGH_OVERLAP):
            continue
        # A few codes, such as three airports, are distinctive if they are all listed.
        if target.is_distinctive and (
            source.is_distinctive
            or (is_text and overlap == 1 and min(map(len, source.sample_strings)) > 2)
        ):
            found.certain.append(link)
        elif source.is_primary and source.is_unique:
            # Row numbers of any two tables overlap, so only those of the same name may be meant.
            if source.column.name != target.column.name or link.tables in linked_tables:
                continue
            has_same_values = (
                len(source.values) == len(target.values) >= HIGH_CARDINALITY and overlap == 1
            )
            if (
                has_same_values
                and not source.is_row_number
                and _have_same_entities(source, target, label)
            ):
                found.certain.append(link)  # one table in two files
            else:
                ranked_links.append((overlap - 1, link))
        elif is_text or source.has_id_name or target.fraction_in(source) >= MAJORITY_OVERLAP:
            coverage = target.fraction_in(source)
            is_likely = coverage >= HIGH_OVERLAP and len(source.values) >= HIGH_CARDINALITY
            ranked_links.append((source.has_id_name + coverage, replace(link, is_likely=is_likely)))
    found.possible += [link for _, link in sorted(ranked_links, key=lambda pair: -pair[0])]


def _have_same_entities(a: CandidateKey, b: CandidateKey, label: ColumnName) -> bool:
    """Checks whether two tables with the same ids describe the same rows."""
    if key_stem(a.column.name) or a.column.dtype != "int" or b.column.dtype != "int":
        return True
    bounds = pc.min_max(a.values).as_py()
    if bounds["min"] > 1 or bounds["max"] - bounds["min"] >= len(a.values):  # not just 1 to n
        return True
    # A file of labels must belong to some other table.
    return any(key.table.name == label[0] and len(key.table.columns) == 2 for key in (a, b))


def _is_contradicted(link: Link, found: _Evidence, keys: dict[ColumnName, CandidateKey]) -> bool:
    """Checks whether a more reliable key contradicts a link between two sequential ids."""
    source_key, target_key = keys[link.source], keys[link.target]
    if not all(key.is_unique and key.column.dtype == "int" for key in (source_key, target_key)):
        return False
    if source_key.is_distinctive and not source_key.is_row_number:
        return False
    rows = matching_rows([source_key.column], [target_key.column])
    for source_column, target_column in found.links.between(
        source_key.table.name, target_key.table.name
    ):
        a, b = (
            keys[source_key.table.name, source_column],
            keys[target_key.table.name, target_column],
        )
        if (
            a is source_key
            or b is target_key
            or _confidence_rank(a, b) <= _confidence_rank(source_key, target_key)
        ):
            continue
        if a.is_unique or b.is_unique or a.column.distinct_count >= HIGH_CARDINALITY:
            strings = [
                each.values.cast(pa.string()) for each in (a.column, take_rows(b.column, rows))
            ]
            agreement = pc.mean(pc.equal(*strings).cast(pa.int8())).as_py()
            if agreement is not None and agreement < MAJORITY_OVERLAP:
                return True
    return False


def _confidence_rank(a: CandidateKey, b: CandidateKey) -> tuple[bool, ...]:
    """Returns a sort key that is higher for links less likely to be coincidental."""
    stems = table_stems(a.table.name) | table_stems(b.table.name)
    return (
        any(key_stem(key.column.name) in stems for key in (a, b)),
        any(is_entity_name(key.column.name) for key in (a, b)),
        not a.is_row_number,
        a.is_distinctive or a.is_serial,
        not (a.is_unique and b.is_unique),
    )


def _sibling_links(links: Sequence[Link], keys: dict[ColumnName, CandidateKey]) -> Iterator[Link]:
    """Yields links between columns that reference the same key."""
    linked_pairs = {pair for link in links for pair in both_directions(link)}
    for a, b in itertools.combinations(list(links), 2):
        is_new = a.source[0] != b.source[0] and (a.source, b.source) not in linked_pairs
        if a.target == b.target and is_new and keys[a.source].overlap(keys[b.source]):
            linked_pairs |= {(a.source, b.source), (b.source, a.source)}
            yield Link(a.source, b.source)
