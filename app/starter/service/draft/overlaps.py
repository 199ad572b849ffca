"""Deduplicates rows that appear in more than one of a table's files."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

import numpy as np

from tondo.app.starter.service.draft.event_times import find_event_time, is_update_time
from tondo.app.starter.service.draft.file_rows import FileRows, correct_for_chance
from tondo.app.starter.service.draft.guidance import InitOptions
from tondo.app.starter.service.draft.ids import as_key
from tondo.app.starter.service.draft.key_names import (
    is_entity_name,
    is_primary_key_name,
    is_row_number_name,
)
from tondo.app.starter.service.draft.measures import Ints
from tondo.app.starter.service.draft.steps import ReadFiles
from tondo.app.starter.service.draft.tables import Table

_LOW_OVERLAP_FRACTION, _MAJORITY_FRACTION, _NEAR_TOTAL_FRACTION = 0.2, 0.5, 0.9
_SIGNIFICANCE_LEVEL = 0.01


def deduplicate_across_files(table: Table, guidance: InitOptions, *, is_main: bool) -> Table:
    """Deduplicates rows across a table's files, keeping the copy in the last file.

    If the data is inconclusive, prompts the user, or keeps the rows and adds a note.
    """
    if np.count_nonzero(table.file_rows) < 2 or guidance.drops_duplicates.get(table.name) is False:
        return table
    rows = FileRows(table)
    if not rows.compared:
        return table
    # Some exports number their own rows, so that copies differ in that column.
    ignored_columns = [n for n in rows.compared if is_row_number_name(n) and rows.is_row_counter(n)]
    # They differ in the time of the export, too. But files with row ids may be snapshots.
    export_time_columns = [
        n for n in rows.compared if is_update_time(n) and rows.is_file_constant(n)
    ]
    if find_event_time(table) not in ("", *export_time_columns) and not any(
        map(rows.is_unique_in_files, rows.ids)
    ):
        ignored_columns += export_time_columns
    rows.compared = [n for n in rows.compared if n not in ignored_columns] or rows.compared
    table = _drop_exact_duplicates(rows, guidance, is_main=is_main)
    return _drop_superseded_rows(rows, table, guidance, is_main=is_main)


def _drop_exact_duplicates(rows: FileRows, guidance: InitOptions, *, is_main: bool) -> Table:
    table, successors = rows.table, rows.next_match_indexes(rows.compared)
    count = int((successors >= 0).sum())
    if not count:
        return table
    time_columns = [name for name in rows.compared if table.columns[name].dtype == "time"]
    fractions = {
        name: _duplicate_fraction(rows, name, successors) for name in (*rows.ids, *time_columns)
    }
    is_certain = table.name in guidance.drops_duplicates or any(
        _confirms_duplicates(rows, name, fraction, count, is_event=is_main or bool(time_columns))
        for name, fraction in fractions.items()
    )
    if not is_certain:
        row_keys = [
            fraction for name, fraction in fractions.items() if rows.is_unique_in_files(name)
        ]
        if row_keys and max(fractions.values()) < _LOW_OVERLAP_FRACTION:
            return table
        likely_keys = [
            name for name, fraction in fractions.items() if fraction >= _MAJORITY_FRACTION
        ]
        if rows.are_equal_by_chance() and all(map(rows.are_equal_by_chance, likely_keys)):
            return table
    _, first_file, second_file = _first_duplicate(rows, successors)
    problem = (
        f"{_describe_repeats(count, table)} "
        f"(for example, {second_file} repeats a row from {first_file})"
    )
    if table.is_complete and (is_certain or guidance.confirm(f"{problem}. Are they copies?")):
        return _keep_last(rows, rows.compared, [*table.notes, f"{problem}. Only one copy is used."])
    fix = f"add --duplicates {table.name}=drop" if table.is_complete else "remove the copies"
    return table.with_note(
        f"Check: {problem}, and every copy is used. If the files overlap, counts, sums and the "
        f"score are wrong: {fix}.",
    )


def _duplicate_fraction(rows: FileRows, name: str, successors: Ints) -> float:
    """Returns the fraction of exact copies among rows whose id or time recurs in a later file."""
    has_value = np.asarray(rows.table.columns[name].values.is_valid())
    repeat_count = int((rows.repeated([name]) & has_value).sum())
    fraction = int(((successors >= 0) & has_value).sum()) / max(1, repeat_count)
    match_probability = rows.match_probability(
        [column for column in rows.compared if column != name]
    )
    return fraction if fraction == 1 else correct_for_chance(fraction, match_probability)


def _confirms_duplicates(
    rows: FileRows, name: str, fraction: float, count: int, *, is_event: bool
) -> bool:
    """Checks whether an id or time column shows that identical rows are true duplicates."""
    is_row_id = name in rows.ids and rows.is_unique_in_files(name)
    if fraction < (_MAJORITY_FRACTION if is_row_id else _NEAR_TOTAL_FRACTION):
        return False
    if is_row_id and is_primary_key_name(name, rows.table.name):
        return True
    if (
        rows.match_probability([column for column in rows.compared if column != name]) ** count
        > _SIGNIFICANCE_LEVEL
    ):
        return False
    if is_row_id:  # without a time, it may be the same payment in each month
        return is_event or count < _MAJORITY_FRACTION * sum(rows.table.file_rows[:-1])
    return not rows.are_equal_by_chance(name) and (is_event or not is_entity_name(name))


def _drop_superseded_rows(
    rows: FileRows, table: Table, guidance: InitOptions, *, is_main: bool
) -> Table:
    """Handles rows that recur in a later file with the same id and time but new values.

    ``rows`` is the data before deduplication, and ``table`` is the data after it.
    """
    compared_columns, time_column = rows.compared, find_event_time(table)
    period_columns = [name for name in compared_columns if rows.is_file_constant(name)]
    if time_column in period_columns or (period_columns and not time_column):
        return table  # each file is about another month or shop
    for name in filter(rows.is_unique_in_files, rows.ids):
        successors = rows.next_match_indexes([name, time_column] if time_column else [name])
        is_revised = (successors >= 0) & ~rows.repeated(compared_columns)
        if not is_revised.any():
            continue
        if (successors >= 0).sum() < _MAJORITY_FRACTION * rows.repeated([name]).sum():
            continue  # the id comes back at other times
        row, first_file, last_file = _first_duplicate(rows, np.where(is_revised, successors, -1))
        row_pair = [row, successors[row]]
        changed_columns = [n for n in compared_columns if np.ptp(rows.codes([n])[row_pair])]
        value = as_key(rows.table.columns[name]).values[row].as_py()
        problem = (
            f"{_describe_repeats(int(is_revised.sum()), table)} with different values: {name} "
            f"{value} has a different {changed_columns[0]} in {last_file} than in {first_file}"
        )
        # A list of entities has no use for two rows, unless a time says when each one held.
        is_entity_table = (
            is_primary_key_name(name, table.name)
            and not (is_main or period_columns)
            and rows.ids_agree_across_files(name)
        )
        is_entity_table = is_entity_table and all(
            table.columns[n].dtype != "time" for n in changed_columns
        )
        question = f"{problem}. Use only the row from the last file?"
        if table.is_complete and (is_entity_table or guidance.confirm(question)):
            note = f"Check: {problem}. Only the row from the last file ({last_file}) is used."
            return _keep_last(
                rows, [name, time_column] if time_column else [name], [*table.notes, note]
            )
        return table.with_note(
            f"Check: {problem}. Both rows are used. If one corrects the other, counts, sums and "
            "the score are wrong: remove the outdated rows from the files.",
        )
    return table


def _keep_last(rows: FileRows, names: Sequence[str], notes: Sequence[str]) -> Table:
    table, indices = rows.table, np.flatnonzero(~rows.repeated(names))
    change = "was deduplicated across overlapping files"
    steps = [
        replace(step, same=tuple(names)) for step in table.steps if isinstance(step, ReadFiles)
    ]
    return replace(
        rows.subset(indices), notes=notes, steps=tuple(steps), changes=(*table.changes, change)
    )


def _first_duplicate(rows: FileRows, successors: Ints) -> tuple[int, str, str]:
    """Returns the first repeated row's index and the names of the two files containing it."""
    row = int(np.argmax(successors >= 0))
    return row, rows.file_name(row), rows.file_name(successors[row])


def _describe_repeats(count: int, table: Table) -> str:
    rows = "1 row" if count == 1 else f"{count:,} rows"
    return f"{table.name} repeats {rows} from earlier files"
