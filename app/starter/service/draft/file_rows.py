"""Compares a table's rows across its files."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from functools import cached_property

import numpy as np
import pyarrow as pa

from tondo.app.starter.service.draft.ids import as_key, looks_like_id
from tondo.app.starter.service.draft.measures import (
    Ints,
    Mask,
    combine_codes,
    count_groups,
    count_pairs,
    group_codes,
    ranks_in_groups,
    take_rows,
)
from tondo.app.starter.service.draft.tables import Table

_MIN_AGREEMENT = 0.5


class FileRows:
    """Compares rows across the files that make up a table.

    ``files`` contains each row's file index. ``compared`` lists the columns common to all files.
    """

    def __init__(self, table: Table) -> None:
        self.table = table
        self.files = np.repeat(np.arange(len(table.file_rows)), table.file_rows)
        self.compared = [n for n in table.columns if n not in (table.format.optional or ())]
        self._codes: dict[str, Ints] = {}

    @cached_property
    def ids(self) -> list[str]:
        """The columns with id-like names."""
        return [n for n in self.compared if looks_like_id(as_key(self.table.columns[n]))]

    def file_name(self, row: int) -> str:
        """Returns the name of a row's file, including the folder if it is ambiguous."""
        path = self.table.files[self.files[row]]
        is_unambiguous = sum(file.name == path.name for file in self.table.files) == 1
        return path.name if is_unambiguous else f"{path.parent.name}/{path.name}"

    def codes(self, names: Sequence[str]) -> Ints:
        """Factorizes the columns into one integer code per row. Nulls compare equal."""
        if not names:
            return np.zeros(len(self.files), np.int64)
        for name in set(names) - set(self._codes):
            column = self.table.columns[name]
            values = column.values
            if "<" in column.dtype:
                values = pa.array(map(repr, values.to_pylist()), pa.string())
            self._codes[name] = group_codes([values]) + 1
        return combine_codes(*(self._codes[name] for name in names))

    def next_match_indexes(self, names: Sequence[str]) -> Ints:
        """Returns the index of each row's next match in a later file, or -1.

        Matching is one-to-one, so identical rows within a file are not collapsed.
        """
        codes = self.codes(names)
        pairs = combine_codes(codes, ranks_in_groups(combine_codes(codes, self.files)))
        order = np.argsort(pairs, kind="stable")
        is_same = np.diff(pairs[order]) == 0
        successors = np.full(len(order), -1)
        successors[order[:-1][is_same]] = order[1:][is_same]
        return successors

    def repeated(self, names: Sequence[str]) -> Mask:
        """Returns a mask of the rows whose values in ``names`` recur in a later file."""
        return self.next_match_indexes(names) >= 0

    def is_unique_in_files(self, name: str) -> bool:
        """Checks whether a column is unique per file, ignoring duplicate rows."""
        has_no_nulls = not self.table.columns[name].values.null_count
        count = count_groups(self._factorize_per_file([name]))
        if not has_no_nulls or count < 0.9 * len(self.files):
            return False
        return count == len(self.files) or count == count_groups(
            self._factorize_per_file(self.compared)
        )

    def is_row_counter(self, name: str) -> bool:
        """Checks whether a column is a row counter that restarts in each file."""
        column = self.table.columns[name]
        if column.dtype != "int" or column.values.null_count or column.is_unique:
            return False
        steps = np.diff(np.asarray(column.values))[np.diff(self.files) == 0]
        return bool((steps == 1).all())

    def subset(self, rows: Ints) -> Table:
        """Returns the table restricted to ``rows``, which must be sorted."""
        return replace(
            self.table,
            columns={name: take_rows(column, rows) for name, column in self.table.columns.items()},
            file_rows=np.bincount(self.files[rows], minlength=len(self.table.files)).tolist(),
        )

    def is_file_constant(self, name: str) -> bool:
        """Checks whether a column varies only between files, like an export month."""
        is_constant = count_groups(self._factorize_per_file([name])) == np.count_nonzero(
            self.table.file_rows
        )
        return bool(is_constant) and self.table.columns[name].distinct_count > 1

    def match_probability(self, names: Sequence[str]) -> float:
        """Returns the probability that two random rows match in the given columns."""
        return count_pairs(self.codes(names)) / max(1, count_pairs(self.codes([])))

    def ids_agree_across_files(self, name: str) -> bool:
        """Checks whether rows with the same id in different files match in another column."""
        successors = self.next_match_indexes([name])
        rows = np.flatnonzero(successors >= 0)
        for other_name in (column for column in self.compared if column != name and len(rows)):
            codes = self.codes([other_name])
            match_rate = float((codes[rows] == codes[successors[rows]]).mean())
            if (
                correct_for_chance(match_rate, self.match_probability([other_name]))
                > _MIN_AGREEMENT
            ):
                return True
        return False

    def are_equal_by_chance(self, *shared_columns: str) -> bool:
        """Checks whether duplicates are about as common within files as across files."""
        equal_pairs, equal_pairs_within = (
            count_pairs(self.codes(self.compared)),
            count_pairs(self._factorize_per_file(self.compared)),
        )
        pairs, pairs_within = (
            count_pairs(self.codes(shared_columns)),
            count_pairs(self._factorize_per_file(shared_columns)),
        )
        return equal_pairs_within > 0 and (
            equal_pairs - equal_pairs_within
        ) * pairs_within <= 2 * equal_pairs_within * (pairs - pairs_within)

    def _factorize_per_file(self, names: Sequence[str]) -> Ints:
        return combine_codes(self.codes(names), self.files)


def correct_for_chance(match_rate: float, chance_rate: float) -> float:
    """Returns chance-corrected agreement: 0 at chance level and 1 if all values match."""
    return (match_rate - chance_rate) / (1 - chance_rate) if chance_rate < 1 else 0.0
