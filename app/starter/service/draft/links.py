"""Infers foreign keys between tables from column names and values."""

from __future__ import annotations

import itertools
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.app.errors import BadInput
from tondo.app.starter.service.draft.event_times import find_event_time
from tondo.app.starter.service.draft.guidance import ColumnName, InitOptions
from tondo.app.starter.service.draft.ids import as_key, is_row_id, looks_like_id
from tondo.app.starter.service.draft.key_names import (
    has_role_prefix,
    is_entity_name,
    is_row_number_name,
    key_stem,
    may_be_count_name,
    may_be_id_name,
    table_stems,
)
from tondo.app.starter.service.draft.measures import (
    count_groups,
    is_unique,
    key_codes,
    matching_rows,
    take_rows,
)
from tondo.app.starter.service.draft.other_splits import is_other_split
from tondo.app.starter.service.draft.steps import CastKey
from tondo.app.starter.service.draft.tables import DraftColumn, Table

_LOW_OVERLAP, _MAJORITY_OVERLAP, _HIGH_OVERLAP = 0.05, 0.5, 0.9
"""Thresholds for the fraction of one column's values that occur in another."""
_MIN_VALUES = 10
"""The minimum number of matching values needed to rule out coincidence."""
_HIGH_CARDINALITY = 20
_MIN_SPARSE_GAP = 4
"""The median gap at which integer keys are too sparse to match by chance."""
_SAMPLE_SIZE, _MAX_SHARED_COLUMNS = 200, 6


@dataclass(frozen=True, slots=True)
class Link:
    """A foreign key relationship in which ``source`` references ``target``.

    ``is_likely`` marks a candidate that is worth reporting even if both tables are already in use.
    """

    source: ColumnName
    target: ColumnName
    is_likely: bool = field(default=False, compare=False)

    def __str__(self) -> str:
        return f"{'.'.join(self.source)}={'.'.join(self.target)}"

    @property
    def tables(self) -> frozenset[str]:
        """The names of both tables."""
        return frozenset((self.source[0], self.target[0]))


@dataclass(slots=True)
class Links:
    """The confirmed and candidate links between tables.

    Attributes:
        certain: Confirmed links.
        possible: Candidate links with insufficient evidence.
        mismatched: Links whose column names match but whose values do not, with the reason.
        named: Links specified with ``--link``.
        apart: Tables that contain extra rows of the main table and are never joined.
        parallel: Candidate links, mapped to the column that already references the same key.
        denied: Candidate links that the user rejected.
        unlinked: Columns that the user excluded from joins.
        tenants: For each scoped key, the column within which it is unique.
    """

    certain: list[Link] = field(default_factory=list)
    possible: list[Link] = field(default_factory=list)
    mismatched: dict[Link, str] = field(default_factory=dict)
    named: list[Link] = field(default_factory=list)
    apart: set[str] = field(default_factory=set)
    parallel: dict[Link, str] = field(default_factory=dict)
    denied: list[Link] = field(default_factory=list)
    unlinked: frozenset[ColumnName] = frozenset()
    tenants: dict[ColumnName, str] = field(default_factory=dict)

    def full_key(self, table: str, name: str) -> tuple[str, ...]:
        """Returns a key's columns, starting with its tenant column if it has one."""
        return (self.tenants[table, name], name) if (table, name) in self.tenants else (name,)

    def equivalent_keys(self, column: ColumnName) -> tuple[ColumnName, ...]:
        """Returns ``column`` and all columns transitively linked to it, sorted."""
        column_pairs, linked_columns = (
            [pair for link in self.certain for pair in _both_directions(link)],
            {column},
        )
        while new_columns := {b for a, b in column_pairs if a in linked_columns} - linked_columns:
            linked_columns |= new_columns
        return tuple(sorted(linked_columns))

    def explicit_pairs_between(self, table: str, other: str) -> list[tuple[str, str]]:
        """Returns the column pairs that ``--link`` connects between two tables."""
        return Links(self.named).between(table, other)

    def columns(self) -> set[ColumnName]:
        """Returns all columns that are part of a confirmed link."""
        return {end for link in self.certain for end in (link.source, link.target)}

    def between(self, table: str, other: str) -> list[tuple[str, str]]:
        """Returns the linked column pairs between ``table`` and ``other``."""
        column_pairs = [pair for link in self.certain for pair in _both_directions(link)]
        return list(
            dict.fromkeys((a[1], b[1]) for a, b in column_pairs if (a[0], b[0]) == (table, other))
        )

    def reachable_tables(self, table: str) -> set[str]:
        """Returns ``table`` and all tables transitively linked to it."""
        reachable_tables = {table}
        while (
            new_tables := {n for k in self.certain if k.tables & reachable_tables for n in k.tables}
            - reachable_tables
        ):
            reachable_tables |= new_tables
        return reachable_tables


def _both_directions(link: Link) -> list[tuple[ColumnName, ColumnName]]:
    return [(link.source, link.target), (link.target, link.source)]


@dataclass(frozen=True, eq=False)
class _CandidateKey:
    """A column that may be a key."""

    table: Table
    column: DraftColumn

    @property
    def name(self) -> ColumnName:
        return self.table.name, self.column.name

    @cached_property
    def stems(self) -> frozenset[str]:
        """The entity names in the column's name, or in the table's name for a bare ``id``."""
        entity = key_stem(self.column.name)
        return frozenset({entity}) if entity else table_stems(self.table.name)

    @cached_property
    def is_unique(self) -> bool:
        return self.column.distinct_count == self.column.non_null_count

    @cached_property
    def is_primary(self) -> bool:
        """Whether the column identifies its table's entities. Row versions may share it."""
        if self.stems & table_stems(self.table.name):
            return True
        return is_row_id(self.column) and (
            self.column.dtype == "str" or self.has_id_name or self.is_first_column
        )

    @cached_property
    def is_row_number(self) -> bool:
        is_counter = self.column.dtype == "int" and self.is_unique
        matches_table_name = bool(self.stems & table_stems(self.table.name))
        return is_counter and is_row_number_name(self.column.name) and not matches_table_name

    @cached_property
    def is_serial(self) -> bool:
        """Whether the column is a row id that starts too high to be mistaken for a count."""
        if self.column.dtype != "int" or not is_row_id(self.column):
            return False
        return bool(pc.min(self.values).as_py() > len(self.values) >= _HIGH_CARDINALITY)

    @property
    def is_first_column(self) -> bool:
        return self.column.name == next(iter(self.table.columns))

    @cached_property
    def has_id_name(self) -> bool:
        return looks_like_id(self.column)

    @cached_property
    def values(self) -> pa.Array:
        return self.column.values.unique().drop_null()

    @cached_property
    def string_values(self) -> frozenset[str]:
        return frozenset(self.values.cast(pa.string()).to_pylist())

    @cached_property
    def sample_strings(self) -> list[str]:
        step = max(1, len(self.values) // _SAMPLE_SIZE)
        return list(self.values[::step].cast(pa.string()).to_pylist())

    @cached_property
    def is_distinctive(self) -> bool:
        """Whether the values are unlikely to occur in another column by chance."""
        if len(self.values) < _MIN_VALUES:
            return False
        if self.column.dtype == "str":
            is_short = [text.isdecimal() and len(text) < 5 for text in self.sample_strings]
            return sum(is_short) < _MAJORITY_OVERLAP * len(is_short)
        return bool(np.median(np.diff(np.sort(np.asarray(self.values)))) >= _MIN_SPARSE_GAP)

    def fraction_in(self, other: _CandidateKey) -> float:
        """Estimates the fraction of this column's distinct values that occur in ``other``."""
        return sum(text in other.string_values for text in self.sample_strings) / len(
            self.sample_strings
        )

    def spans(self, other: _CandidateKey) -> bool:
        """Checks whether this column's integers all occur in ``other`` and span its range.

        A foreign key that is mostly empty has few of the keys, but from their whole range.
        """
        if {self.column.dtype, other.column.dtype} != {"int"} or len(
            self.values
        ) < _HIGH_CARDINALITY:
            return False
        value_range, other_range = (
            np.ptp(np.asarray(key.values, np.float64)) for key in (self, other)
        )
        return bool(value_range >= _HIGH_OVERLAP * other_range) and self.fraction_in(other) == 1

    def overlap(self, other: _CandidateKey) -> float:
        """Estimates the fraction of the smaller column's values that both columns contain."""
        smaller_key, larger_key = sorted((self, other), key=lambda key: len(key.values))
        return smaller_key.fraction_in(larger_key)


def find_links(tables: Sequence[Table], label_column: ColumnName, guidance: InitOptions) -> Links:
    """Returns the links that the user specified and the links inferred from the data.

    Asks about a possible link if it would connect a table that is otherwise unused. Raises
    BadInput if the columns of a named link have no values in common.
    """
    links = Links(unlinked=guidance.unlinked)
    if len(tables) < 2:
        return links
    columns = [
        _CandidateKey(table, as_key(column))
        for table in tables
        for column in table.columns.values()
    ]
    keys = {key.name: key for key in columns if key.column.has_key_type}
    for source, target in guidance.links:
        if not keys[source].string_values & keys[target].string_values:
            raise BadInput(
                _describe_mismatch(keys[source], keys[target]),
                "Pass columns with matching keys to --link, or correct the files.",
            )
        links.certain.append(Link(source, target))
    links.named = [*links.certain]
    main_table = next(table for table in tables if table.name == label_column[0])
    required_tables = {main_table.name, *(name for link in links.named for name in link.tables)}
    links.apart = {
        t.name
        for t in tables
        if t.name not in required_tables and is_other_split(t, main_table, label_column[1])
    }
    excluded_columns = {label_column, *guidance.unlinked}
    candidates = [
        key
        for key in keys.values()
        if key.name not in excluded_columns
        and key.column.distinct_count > 1
        and key.table.name not in links.apart
    ]
    explicit_sources = {source for source, _ in guidance.links}
    _link_by_names([key for key in candidates if key.name not in explicit_sources], links)
    _link_by_values(candidates, links, label_column)
    contradicted_links = [
        k for k in links.certain if k not in links.named and _is_contradicted(k, links, keys)
    ]
    links.certain = [link for link in links.certain if link not in contradicted_links]
    for other in tables:
        if other.name not in links.reachable_tables(main_table.name):
            _link_by_shared_key(main_table, other, candidates, links)
    for link in links.possible:
        reachable_tables = links.reachable_tables(label_column[0])
        is_unresolved = link.is_likely and link.source not in links.columns()
        is_useful = len(link.tables & reachable_tables) == 1 or is_unresolved
        if is_useful and (answer := guidance.ask_yes_no(_format_question(link))) is not None:
            (links.certain if answer else links.denied).append(link)
    for link, other_column in _parallel_links(candidates, links).items():
        was_asked = link in links.possible and links.possible[links.possible.index(link)].is_likely
        if not was_asked and guidance.confirm(_format_question(link)):
            links.certain.append(link)
        else:
            links.parallel[link] = other_column
    links.possible = [link for link in links.possible if link not in links.certain]
    links.certain += _sibling_links(links.certain, keys)
    for table, other in itertools.permutations(tables, 2):
        if other is not main_table:
            _complete_composite_key(table, other, candidates, links)
    return links


def _format_question(link: Link) -> str:
    return f"Does {'.'.join(link.source)} refer to {'.'.join(link.target)}?"


def _parallel_links(keys: Sequence[_CandidateKey], links: Links) -> dict[Link, str]:
    """Finds additional columns that refer to a linked key, such as origin next to dest.

    With only a few different values, such a column is not linked on its own evidence.
    """
    keys_by_name = {key.name: key for key in keys}
    parallel_links = {}
    for link in links.certain:
        target = keys_by_name.get(link.target)
        if target is None or not (target.is_unique and target.is_distinctive):
            continue
        linked_names = {
            column_name for column_name, _ in links.between(link.source[0], link.target[0])
        }
        for key in keys:
            is_unlinked = key.table.name == link.source[0] and key.column.name not in linked_names
            if is_unlinked and key.fraction_in(target) >= _HIGH_OVERLAP:
                parallel_links[Link(key.name, target.name)] = link.source[1]
    return parallel_links


def _link_by_shared_key(
    main_table: Table, other: Table, keys: Sequence[_CandidateKey], links: Links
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
        if source.fraction_in(target) >= _HIGH_OVERLAP
    ][:_MAX_SHARED_COLUMNS]
    time = find_event_time(other, known=_LOW_OVERLAP)
    if time and is_unique(other, [time]):
        return  # any columns would identify its rows
    for key in itertools.chain(*(itertools.combinations(pairs, size) for size in (1, 2, 3))):
        main_columns, other_columns = ([pair[side].column for pair in key] for side in (0, 1))
        names = [column.name for column in other_columns]
        if other.rows < _HIGH_CARDINALITY or not is_unique(
            other, [*names, time] if time else names
        ):
            continue
        if (matching_rows(main_columns, other_columns) >= 0).mean() < _HIGH_OVERLAP:
            continue
        shared_links = [Link(source.name, target.name, is_likely=True) for source, target in key]
        if len(key) > 1 or other_columns[0].dtype == "str":
            links.certain += shared_links
        else:  # one column of small numbers may have another meaning there
            links.possible[:0] = shared_links
        return


def _complete_composite_key(
    table: Table, other: Table, keys: Sequence[_CandidateKey], links: Links
) -> None:
    """Adds the link that completes a partly linked composite key.

    A customer number may only be unique within a company, whose column is not named like a key.
    """
    pairs = links.between(table.name, other.name)
    if not pairs or find_event_time(other, known=_LOW_OVERLAP):
        return
    key_names, other_key_names = ([pair[side] for pair in pairs] for side in (0, 1))
    if other.rows - count_groups(key_codes(other, other_key_names)) < _MIN_VALUES:
        return
    if (
        count_groups(key_codes(table, key_names)) == table.rows
    ):  # the other has the parts of each row
        return
    keys_by_name = {key.name: key for key in keys}

    def match_rate(*extra_names: str) -> float:
        left = [as_key(table.columns[name]) for name in (*key_names, *extra_names)]
        right = [as_key(other.columns[name]) for name in (*other_key_names, *extra_names)]
        if any(a.dtype != b.dtype for a, b in zip(left, right, strict=True)):
            return 0.0
        return float((matching_rows(left, right) >= 0).mean())

    for name in (name for name in other.columns if name not in (*key_names, *other_key_names)):
        source, target = keys_by_name.get((table.name, name)), keys_by_name.get((other.name, name))
        if (
            source is None
            or target is None
            or target.column.distinct_count > _MAJORITY_OVERLAP * other.rows
        ):
            continue
        if count_groups(key_codes(other, [*other_key_names, name])) < other.rows:
            continue
        link = Link(source.name, target.name, is_likely=True)
        if match_rate(name) > max(_MAJORITY_OVERLAP, _HIGH_OVERLAP * match_rate()):
            links.certain.append(link)
            links.possible = [each for each in links.possible if each != link]
            return
        if source.overlap(target) >= _MAJORITY_OVERLAP and link not in links.possible:
            links.possible.append(link)


def _link_by_names(keys: Sequence[_CandidateKey], links: Links) -> None:
    keys_by_stem: dict[str, list[_CandidateKey]] = {}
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
        if a.column.distinct_count < _HIGH_OVERLAP * a.column.non_null_count
    ]
    for a, b in dict.fromkeys(pairs):
        source, target = sorted((a, b), key=lambda key: (key.is_primary, key.is_unique))
        if a.table is b.table or (a.is_row_number and b.is_row_number):
            continue
        has_id_name = a.has_id_name or b.has_id_name or may_be_count_name(a.column.name)
        if has_id_name or target.stems & table_stems(target.table.name):
            _add_if_matching(source, target, links)
        else:
            same_name_pairs.append((source, target))
    source_keys = {link.source for link in links.certain}
    for target in (key for key in keys if key.is_primary):
        stems = table_stems(target.table.name)
        if not (target.stems & stems or target.is_unique):
            continue
        for source in keys:
            if source.table is not target.table and source.name not in source_keys:
                _link_by_table_name(source, target, stems, links)
    linked_tables = {link.tables for link in links.certain}
    for source, target in same_name_pairs:  # such as country, or size in two unrelated meanings
        if source in bare_id_keys and any(each.target == source.name for each in links.certain):
            continue  # product_id refers to it, so products.id is not the id of another table
        link = Link(source.name, target.name)
        has_many_values = (
            target.column.dtype == "str" and target.column.distinct_count >= _HIGH_CARDINALITY
        )
        is_key = target.is_unique and (
            target.is_primary or target.is_first_column or has_many_values
        )
        is_key = is_key or target.is_serial
        can_link = link.tables not in linked_tables or target.column.dtype == "str"
        if (is_key or has_many_values) and can_link and source.overlap(target) >= _MAJORITY_OVERLAP:
            links.certain.append(link)
        elif target.is_unique and source.overlap(target) >= _MAJORITY_OVERLAP:
            links.possible.append(link)


def _link_by_table_name(
    source: _CandidateKey, target: _CandidateKey, stems: frozenset[str], links: Links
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
    if source.overlap(target) < _MAJORITY_OVERLAP:
        return
    link = Link(source.name, target.name)
    is_last_word = any(
        key_stem(name).rstrip("0123456789").endswith(s) for s in stems | target.stems
    )
    if is_exact or may_be_id_name(name) or source.column.dtype == "str":
        links.certain.append(link)
    elif is_last_word and source.fraction_in(target) >= _HIGH_OVERLAP:  # home_team, not team_size
        is_covered = target.fraction_in(source) >= _HIGH_OVERLAP
        (links.certain if is_covered else links.possible).append(link)


def _add_if_matching(source: _CandidateKey, target: _CandidateKey, links: Links) -> None:
    link = Link(source.name, target.name)
    if source.overlap(target) >= _LOW_OVERLAP:
        links.certain.append(link)
    else:
        links.mismatched[link] = _describe_mismatch(source, target)


def _describe_mismatch(source: _CandidateKey, target: _CandidateKey) -> str:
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


def _link_by_values(keys: Sequence[_CandidateKey], links: Links, label_column: ColumnName) -> None:
    """Links columns by value overlap alone, such as ``buyer`` and ``people.id``."""
    source_keys = {link.source for link in links.certain}
    targets = [key for key in keys if key.is_primary and key.name not in source_keys]
    linked_columns, linked_tables = links.columns(), {link.tables for link in links.certain}
    ranked_links: list[tuple[float, Link]] = []
    for source, target in itertools.product(keys, targets):
        if source.table is target.table or source.name in source_keys:
            continue
        link, is_text = Link(source.name, target.name), source.column.dtype == "str"
        if source.name in linked_columns and not source.is_unique:
            continue
        if Link(target.name, source.name) in links.certain:
            continue
        overlap = source.fraction_in(target)
        if overlap < (_MAJORITY_OVERLAP if is_text else _HIGH_OVERLAP):
            continue
        if target.is_distinctive and source.is_distinctive:
            links.certain.append(link)
        elif source.is_primary and source.is_unique:
            # Row numbers of any two tables overlap, so only those of the same name may be meant.
            if source.column.name != target.column.name or link.tables in linked_tables:
                continue
            has_same_values = (
                len(source.values) == len(target.values) >= _HIGH_CARDINALITY and overlap == 1
            )
            if (
                has_same_values
                and not source.is_row_number
                and _have_same_entities(source, target, label_column)
            ):
                links.certain.append(link)  # one table in two files
            else:
                ranked_links.append((overlap - 1, link))
        elif (source.column.values.null_count or target.is_serial) and source.spans(target):
            rank = source.has_id_name + target.fraction_in(source)
            ranked_links.append((rank, replace(link, is_likely=True)))
        elif is_text or source.has_id_name or target.fraction_in(source) >= _MAJORITY_OVERLAP:
            coverage = target.fraction_in(source)
            is_likely = coverage >= _HIGH_OVERLAP and len(source.values) >= _HIGH_CARDINALITY
            ranked_links.append((source.has_id_name + coverage, replace(link, is_likely=is_likely)))
    links.possible += [link for _, link in sorted(ranked_links, key=lambda pair: -pair[0])]


def _have_same_entities(a: _CandidateKey, b: _CandidateKey, label_column: ColumnName) -> bool:
    """Checks whether two tables with the same ids describe the same rows."""
    if key_stem(a.column.name) or a.column.dtype != "int" or b.column.dtype != "int":
        return True
    bounds = pc.min_max(a.values).as_py()
    if bounds["min"] > 1 or bounds["max"] - bounds["min"] >= len(a.values):  # not just 1 to n
        return True
    for key in (a, b):  # a file of labels must belong to some other table
        if key.table.name == label_column[0] and len(key.table.columns) == 2:
            return True
    rows = matching_rows([a.column], [b.column])
    for name in (set(a.table.columns) & set(b.table.columns)) - {a.column.name}:
        a_column, b_column = a.table.columns[name], take_rows(b.table.columns[name], rows)
        if (
            a_column.distinct_count >= _MIN_VALUES
            and not is_row_id(a_column)
            and a_column.values == b_column.values
        ):
            return True
    return False


def _is_contradicted(link: Link, links: Links, keys: dict[ColumnName, _CandidateKey]) -> bool:
    """Checks whether a more reliable key contradicts a link between two sequential ids."""
    source_key, target_key = keys[link.source], keys[link.target]
    if not all(key.is_unique and key.column.dtype == "int" for key in (source_key, target_key)):
        return False
    if source_key.is_distinctive and not source_key.is_row_number:
        return False
    rows = matching_rows([source_key.column], [target_key.column])
    for source_column, target_column in links.between(source_key.table.name, target_key.table.name):
        a, b = (
            keys[source_key.table.name, source_column],
            keys[target_key.table.name, target_column],
        )
        if (
            a is source_key
            or b is target_key
            or _confidence_rank(a, b, links) <= _confidence_rank(source_key, target_key, links)
        ):
            continue
        if a.is_unique or b.is_unique or a.column.distinct_count >= _HIGH_CARDINALITY:
            strings = [
                each.values.cast(pa.string()) for each in (a.column, take_rows(b.column, rows))
            ]
            agreement = pc.mean(pc.equal(*strings).cast(pa.int8())).as_py()
            if agreement is not None and agreement < _MAJORITY_OVERLAP:
                return True
    return False


def _confidence_rank(a: _CandidateKey, b: _CandidateKey, links: Links) -> tuple[bool, ...]:
    """Returns a sort key that is higher for links less likely to be coincidental."""
    stems = table_stems(a.table.name) | table_stems(b.table.name)
    return (
        (a.column.name, b.column.name) in links.explicit_pairs_between(a.table.name, b.table.name)
        and (a.is_unique or b.is_unique),
        any(key_stem(key.column.name) in stems for key in (a, b)),
        any(is_entity_name(key.column.name) for key in (a, b)),
        not a.is_row_number,
        a.is_distinctive or a.is_serial,
        not (a.is_unique and b.is_unique),
    )


def _sibling_links(links: Sequence[Link], keys: dict[ColumnName, _CandidateKey]) -> Iterator[Link]:
    """Yields links between columns that reference the same key."""
    linked_pairs = {pair for link in links for pair in _both_directions(link)}
    for a, b in itertools.combinations(list(links), 2):
        is_new = a.source[0] != b.source[0] and (a.source, b.source) not in linked_pairs
        if a.target == b.target and is_new and keys[a.source].overlap(keys[b.source]):
            linked_pairs |= {(a.source, b.source), (b.source, a.source)}
            yield Link(a.source, b.source)


def unify_key_types(
    tables: Sequence[Table], links: Links, key: Sequence[ColumnName], label_column: ColumnName
) -> tuple[list[Table], dict[str, str]]:
    """Casts float keys such as 3.0 to integers, and gives linked columns the same type.

    Returns the tables, and a description of the change for each table whose files need converting.
    """
    keys = {*links.columns(), *key}
    columns = {
        (table.name, name): as_key(column)
        for table in tables
        for name, column in table.columns.items()
        if (table.name, name) in keys
        or (may_be_id_name(name) and (table.name, name) != label_column)
    }
    changes: dict[str, str] = {}
    column_pairs = [pair for link in links.certain for pair in _both_directions(link)]
    while mismatched_columns := [
        a for a, b in column_pairs if (columns[a].dtype, columns[b].dtype) == ("int", "str")
    ]:
        name = mismatched_columns[0]
        strings = columns[name].values.cast(pa.string())
        columns[name] = replace(columns[name], dtype="str", values=strings)
        changes[name[0]] = f"casts {name[1]} to string to match the linked column"
    typed_tables = []
    for table in tables:
        new_columns = {n: columns.get((table.name, n), c) for n, c in table.columns.items()}
        casts = [
            CastKey(n, c.dtype) for n, c in new_columns.items() if c.dtype != table.columns[n].dtype
        ]
        typed_tables.append(replace(table, columns=new_columns, steps=(*table.steps, *casts)))
    return typed_tables, changes
