"""Detects non-data rows in spreadsheets: totals, notes, units and repeated headers.

A label alone is not enough, because Total is also a company name. A row is skipped only if it is
the sum or mean of other rows, has text in a numeric or date column, or lacks both an id and a
timestamp. Other suspicious rows are loaded with a warning. All columns are inspected, so the result
does not depend on which columns are read.
"""

from __future__ import annotations

import math
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.errors import BadInput
from tondo.features.findings import Finding
from tondo.features.reading.column_profiles import (
    NUMBER_PATTERN,
    ColumnProfile,
    cell_number,
    contains_digit,
    decode_cell,
    is_blank,
)
from tondo.features.reading.limits import list_some
from tondo.features.reading.numbers import CURRENCIES, PLACEHOLDERS, UNIT_NAMES
from tondo.features.reading.subtotals import find_subtotal_rows

TOTALS_ROW, NOTE_ROW, UNITS_ROW, HEADER_ROW = "totals", "a note", "units", "a repeated header"
_KIND_DESCRIPTIONS = {TOTALS_ROW: "a total", NOTE_ROW: "a note"}
Mask = npt.NDArray[np.bool_]
RowVerdict = tuple[str, bool]
"""The suspected kind of a non-data row, and whether the classification is certain."""

_SUBTOTAL_WORDS = r"(?:sub|sous|grand)[ -]?totals?|zwischensumme|gesamt(?:summe|ergebnis)"
_TOTAL_WORDS = (
    rf"{_SUBTOTAL_WORDS}|total[se]?|totaal|total "
    "g[eé]n[eé]ral|sum|summe|suma|gesamt|insgesamt|ergebnis"
    "|razem|итого|合计|合計|总计|小计"
)
_MEAN_WORDS = r"average|avg|mean|durchschnitt"
_STATISTIC_WORDS = rf"{_MEAN_WORDS}|all|overall|median|count|min|max|minimum|maximum"
_TOTAL_LABEL_PATTERN = re.compile(
    rf"\W*(?:{_TOTAL_WORDS}|{_STATISTIC_WORDS})(?: ?\(.*\))?\W*", re.IGNORECASE
)
_LONG_LABEL_PATTERN = re.compile(
    rf"\W*(?:{_TOTAL_WORDS})\b.{{0,40}}|.{{0,40}}\b(?:{_TOTAL_WORDS})\W*", re.IGNORECASE
)
"""A label with the name of a group, such as ``Paris Total`` or ``Total for June``."""
_SUBTOTAL_PATTERN = re.compile(rf"\b(?:{_SUBTOTAL_WORDS})\b", re.IGNORECASE)
"""Words that always label a total and are never names."""
_LABEL_PREFILTER = r"(?i)tota|summe|gesamt|ergebnis|合计|合計|总计|小计"
_LABEL_BYTES = b"aAeEuU\xe5\xe8"
"""Bytes for a fast prefilter: every label contains one, but numbers and dates don't."""
_NOTE_PATTERN = re.compile(
    r"(?:#|\*+|//|--) ?[^\W\d]+ |```|©|[-=_*]{3}|\(?\d[\d,.]* (?:rows?|records?)\b|page \d"
    r"|(?:notes?|sources?|quelle|stand|filters?|applied filters)\s*:"
    r"|(?:report |data )?(?:generated|exported|created|printed|downloaded|prepared)"
    r"(?: on\b| by\b| at\b| from\b|:)|end of |copyright |confidential\b",
    re.IGNORECASE,
)
_UNIT_PATTERN = re.compile(
    rf"[(\[]\D+[)\]]|(?:in )?(?:{CURRENCIES}|%|{UNIT_NAMES})|(?i:[dmy./-]{{8,10}})"
)
_TRAILING_ROWS = 8
"""The number of trailing rows that are checked for totals regardless of their label."""
_SAMPLE_ROWS, _MIN_ROWS = 500, 5
"""The maximum and minimum number of rows used to profile the columns."""
_MIN_SIGNIFICANT_DIGITS = 4
"""The significant digits required to rule out a coincidental match with a sum."""


@dataclass(frozen=True, slots=True)
class ExtraRow:
    """A row that appears not to be data. ``is_kept`` means that it is not skipped.

    ``is_proven`` marks a kept total that adds up: loading it would count values twice.
    ``place`` is a location such as ``row 7``, and ``text`` is the row's first cell.
    """

    place: str
    kind: str
    text: str
    is_kept: bool = False
    is_proven: bool = False


def describe_extra_rows(file: str, rows: Sequence[ExtraRow]) -> Iterator[Finding]:
    """Yields one message per kind of skipped or suspicious row."""
    groups: dict[tuple[str, bool, bool], list[ExtraRow]] = {}
    for row in rows:
        groups.setdefault((row.kind, row.is_kept, row.is_proven), []).append(row)
    for (kind, is_kept, is_proven), (first_row, *others) in groups.items():
        suffix = f", and {len(others):,} more like it" if others else ""
        label = f" ({first_row.text[:60]!r})" if first_row.text else ""
        if is_proven:
            yield Finding(
                "non-data-rows",
                f"{file}: {first_row.place} is a total of other rows{label}{suffix}",
                "Remove the totals, or their values count twice.",
                subject=file,
                severity="error",
            )
        elif is_kept:
            yield Finding(
                "non-data-rows",
                f"{file}: kept {first_row.place}, which looks like "
                f"{_KIND_DESCRIPTIONS[kind]}{label}{suffix}",
                "Remove it from the file if it is not data",
                subject=file,
            )
        else:
            yield Finding(
                "non-data-rows",
                f"{file}: skipped {first_row.place} with {kind} ({first_row.text[:60]!r}){suffix}",
                subject=file,
            )


def classify_line(cells: Sequence[str], *, is_at_end: bool) -> str | None:
    """Classifies a line with the wrong field count. Returns None if it may be a damaged row."""
    first_cell, *other_cells = [cell.strip() for cell in cells if cell.strip()]
    if _LONG_LABEL_PATTERN.fullmatch(first_cell) and all(
        map(NUMBER_PATTERN.fullmatch, other_cells)
    ):
        is_clear_label = _TOTAL_LABEL_PATTERN.fullmatch(first_cell) or _SUBTOTAL_PATTERN.search(
            first_cell
        )
        return TOTALS_ROW if is_clear_label or is_at_end else None
    is_sentence = len(cells) == 1 and len(first_cell.split()) > 2 and first_cell[0].isupper()
    return NOTE_ROW if _NOTE_PATTERN.match(first_cell) or (is_at_end and is_sentence) else None


def find_extra_rows(
    names: Sequence[str], columns: Sequence[pa.Array], first_row: int, decimal: str | None
) -> dict[int, ExtraRow]:
    """Finds confirmed and suspected non-data rows, keyed by row index.

    ``columns`` must be string or binary arrays.
    """
    if len(columns) < 2 or not len(columns[0]):
        return {}
    classifier = _RowClassifier(
        names, [column.cast(pa.binary()) for column in columns], decimal, first_row
    )
    rows_by_index: dict[int, ExtraRow] = {}
    for row in classifier.candidate_rows():
        cells = classifier.cells(row)
        if classifier.is_reordered_header(cells):
            raise BadInput(
                f"row {first_row + row} repeats the header with a different column order: "
                f"{list_some(cells)}",
                "Split the file at this row. Columns in separate files are matched by name.",
            )
        if any(cells) and (verdict := classifier.classify(row, cells)):
            kind, is_certain = verdict
            text = next(filter(None, cells))
            rows_by_index[row] = ExtraRow(
                f"row {first_row + row}", kind, text, is_kept=not is_certain
            )
            if is_certain:
                classifier.exclude(row, kind)
    skipped_rows = [index for index, row in rows_by_index.items() if not row.is_kept]
    for row, label in classifier.subtotal_labels(skipped_rows).items():
        rows_by_index.setdefault(
            row, ExtraRow(f"row {first_row + row}", TOTALS_ROW, label, is_kept=True, is_proven=True)
        )
    return dict(sorted(rows_by_index.items()))


class _RowClassifier:
    """Detects non-data rows in a batch. For speed, only likely candidates are inspected."""

    def __init__(
        self, names: Sequence[str], columns: Sequence[pa.Array], decimal: str | None, first_row: int
    ) -> None:
        self._names, self._columns, self._decimal = names, columns, decimal
        self._row_count, self._is_first_batch = len(columns[0]), first_row == 1
        self._filled_counts = np.full(self._row_count, len(columns))
        for column in columns:
            if column.null_count:
                self._filled_counts -= _to_mask(column.is_null())
        self._text_columns = [column for column in columns if _may_have_labels(column)]
        self._has_label = self._find_labeled_rows()
        self._suspect_mask = (
            self._has_label | self._find_sparse_rows() | self._find_header_rows()
        ) & (self._filled_counts > 0)
        self._running_sums_cache: dict[int, npt.NDArray[np.float64]] = {}
        self._skipped_sums = np.zeros(len(columns))
        self._group_start = self._skipped_count = 0
        self._has_subtotals = False
        self._last_filled_row = self._row_count - 1 - int(np.argmax(self._filled_counts[::-1] > 0))
        self._footer_start = self._last_filled_row + 1  # the first of the labeled rows at the end
        while self._footer_start > max(1, self._last_filled_row + 1 - _TRAILING_ROWS):
            if not any(map(_TOTAL_LABEL_PATTERN.fullmatch, self.cells(self._footer_start - 1))):
                break
            self._footer_start -= 1
            self._suspect_mask[self._footer_start] = True

    def candidate_rows(self) -> list[int]:
        """Returns the sorted indices of rows that might not be data."""
        edge_rows = [
            0,
            *range(max(0, self._last_filled_row + 1 - _TRAILING_ROWS), self._last_filled_row + 1),
        ]
        return sorted({*edge_rows, *np.flatnonzero(self._suspect_mask).tolist()})

    def cells(self, row: int) -> list[str]:
        """Returns a row's cells as strings, with "" for null."""
        return [decode_cell(column[row].as_py()) for column in self._columns]

    def classify(self, row: int, cells: Sequence[str]) -> RowVerdict | None:
        """Classifies a row as a header, units, totals or a note. Returns None for data."""
        if [cell.casefold() for cell in cells] == [name.casefold() for name in self._names]:
            return HEADER_ROW, True
        if not self._column_profiles:
            return None
        if self._is_first_batch and row == 0 and self._has_units(cells):
            return UNITS_ROW, True
        return self._classify_totals(row, cells) or self._classify_note(row, cells)

    def is_reordered_header(self, cells: Sequence[str]) -> bool:
        """Checks whether a row repeats the header names in a different order."""
        is_reordered = [*cells] != [*self._names] and sorted(cells) == sorted(self._names)
        has_words = is_reordered and not any(map(NUMBER_PATTERN.fullmatch, cells))
        return has_words and any(profile.is_typed for profile in self._column_profiles)

    def exclude(self, row: int, kind: str) -> None:
        """Excludes a row from the running sums and starts a new subtotal group."""
        self._skipped_sums += np.nan_to_num([self._parse_number(cell) for cell in self.cells(row)])
        self._group_start = row + 1
        self._skipped_count += 1
        self._has_subtotals |= kind == TOTALS_ROW

    def subtotal_labels(self, skipped_rows: list[int]) -> dict[int, str]:
        """Returns subtotal labels by row index, ignoring the rows in ``skipped_rows``."""
        return find_subtotal_rows(self._text_columns, lambda: self._number_columns(skipped_rows))

    def _number_columns(self, skipped_rows: list[int]) -> Iterator[npt.NDArray[np.float64]]:
        for index in (
            index for index, profile in enumerate(self._column_profiles) if profile.is_number
        ):
            numbers = None
            if self._decimal != ",":
                with suppress(pa.ArrowInvalid):  # much faster, for plain numbers
                    floats = self._columns[index].cast(pa.float64())
                    numbers = floats.to_numpy(zero_copy_only=False, writable=True)
            if numbers is None:
                numbers = np.diff(self._running_sums(index))
            numbers[skipped_rows] = 0
            yield numbers

    def _find_labeled_rows(self) -> Mask:
        has_label = np.zeros(self._row_count, np.bool_)
        for column in self._text_columns:
            # One search through all of a column's bytes is much faster than one for each cell.
            data = column.buffers()[2]
            offsets = pa.py_buffer(np.array([0, data.size], np.int64))
            all_bytes = pa.Array.from_buffers(pa.large_binary(), 1, [None, offsets, data])
            if pc.match_substring_regex(all_bytes, _LABEL_PREFILTER)[0].as_py():
                has_label |= _to_mask(pc.match_substring_regex(column, _LABEL_PREFILTER))
        return has_label

    def _find_sparse_rows(self) -> Mask:
        """Flags rows with at most half the median cell count, unless such rows are common."""
        median_cells = (
            np.median(self._filled_counts[self._filled_counts > 0])
            if self._filled_counts.any()
            else 0
        )
        is_sparse: Mask = (self._filled_counts > 0) & (self._filled_counts <= median_cells / 2)
        return (
            is_sparse
            if is_sparse.sum() <= max(_TRAILING_ROWS, self._row_count / 4)
            else np.zeros_like(is_sparse)
        )

    def _find_header_rows(self) -> Mask:
        # The first cell of a header can have a byte-order mark, where files were concatenated.
        index = max((index for index, name in enumerate(self._names) if name), default=0)
        names = pa.array([name.encode() for name in self._names], pa.binary())
        all_cells_are_names = _to_mask(pc.is_in(self._columns[index], names))
        if not all_cells_are_names.any():
            return all_cells_are_names
        for column in self._columns:
            all_cells_are_names = all_cells_are_names & _to_mask(pc.is_in(column, names))
        return all_cells_are_names | _to_mask(
            pc.equal(self._columns[index], self._names[index].encode())
        )

    @cached_property
    def _column_profiles(self) -> list[ColumnProfile]:
        """Each column's profile, or an empty list if there are no data rows to sample."""
        rows = np.flatnonzero(~self._suspect_mask & (self._filled_counts > 0))
        rows = rows[rows != self._last_filled_row]
        rows = rows[1:] if len(rows) > 1 else rows  # the first may have units
        sample = pa.array(rows[:: -(len(rows) // _SAMPLE_ROWS + 1)])
        if not len(sample):
            return []
        return [ColumnProfile(column.take(sample), self._decimal) for column in self._columns]

    def _blank_columns(self, cells: Sequence[str]) -> list[ColumnProfile]:
        """Returns the columns that are blank in this row but usually contain a value."""
        pairs = zip(cells, self._column_profiles, strict=True)
        return [profile for cell, profile in pairs if is_blank(cell) and profile.is_filled]

    def _has_units(self, cells: Sequence[str]) -> bool:
        if any(NUMBER_PATTERN.fullmatch(c) and not _UNIT_PATTERN.fullmatch(c) for c in cells):
            return False
        pairs = [
            (c, s) for c, s in zip(cells, self._column_profiles, strict=True) if not is_blank(c)
        ]
        number_cells = [cell for cell, profile in pairs if profile.is_number]
        if not pairs:  # only dashes, for numbers without a unit
            return (
                self._last_filled_row >= _MIN_ROWS
                and not all(cells)
                and len(self._blank_columns(cells)) > 2
            )
        if (
            not number_cells
            or self._last_filled_row < _MIN_ROWS
            or any(map(NUMBER_PATTERN.fullmatch, number_cells))
        ):
            return False
        text_cells = [cell for cell, profile in pairs if not profile.is_number]
        if not all(map(_UNIT_PATTERN.fullmatch, text_cells)):
            return False
        has_known_unit = any(map(_UNIT_PATTERN.fullmatch, number_cells))
        return has_known_unit or (
            len(number_cells) > 1 and not any(map(contains_digit, number_cells))
        )

    def _classify_totals(self, row: int, cells: Sequence[str]) -> RowVerdict | None:
        text_indexes = [
            i for i, c in enumerate(cells) if not (is_blank(c) or NUMBER_PATTERN.fullmatch(c))
        ]
        for index in text_indexes:
            if _TOTAL_LABEL_PATTERN.fullmatch(cells[index]) or _LONG_LABEL_PATTERN.fullmatch(
                cells[index]
            ):
                return self._classify_labeled_totals(
                    row, cells, index, is_alone=len(text_indexes) == 1
                )
        if text_indexes or row - self._group_start < 3 or not self._has_large_number(cells):
            return None
        min_matches = 1 if self._blank_columns(cells) else 2
        return (
            (TOTALS_ROW, True)
            if len(self._matching_sum_columns(row, cells)) >= min_matches
            else None
        )

    def _classify_labeled_totals(
        self, row: int, cells: Sequence[str], index: int, *, is_alone: bool
    ) -> RowVerdict | None:
        """Classifies a row that has a label such as Total in column ``index``.

        ``is_alone`` means that no other column has text.
        """
        label, profile, blank_columns = (
            cells[index],
            self._column_profiles[index],
            self._blank_columns(cells),
        )
        is_clear_label = bool(
            _TOTAL_LABEL_PATTERN.fullmatch(label) or _SUBTOTAL_PATTERN.search(label)
        )
        is_in_footer = row >= self._footer_start
        if profile.is_typed and not _looks_like_code(label):
            if is_alone and (
                blank_columns or (is_clear_label and row > self._last_filled_row - _TRAILING_ROWS)
            ):
                return TOTALS_ROW, True
        elif is_clear_label and is_alone and self._lacks_id_and_time(cells, index):
            return TOTALS_ROW, True
        elif blank_columns:
            if label in self._labels_in_data_rows and not (is_clear_label and profile.has_ids):
                return None
        elif not (profile.has_ids or (is_alone and _SUBTOTAL_PATTERN.search(label))):
            # A complete row is data, such as the rows for both sexes in statistics, unless it is
            # the only one of its kind, below all others.
            column = self._columns[index]
            if not (is_alone and is_in_footer and row >= _MIN_ROWS):
                return None
            if pc.equal(column, column[row]).true_count > 1:
                return None
        if self._is_sum_row(row, cells, label):
            return TOTALS_ROW, True
        if is_alone and is_in_footer and self._has_means(row, cells, label):
            return TOTALS_ROW, True
        return (TOTALS_ROW, False) if is_alone and (blank_columns or is_clear_label) else None

    def _lacks_id_and_time(self, cells: Sequence[str], index: int) -> bool:
        """Checks whether a row has a label as its id, no timestamp, and another blank cell."""
        blank_columns = self._blank_columns(cells)
        has_no_id = self._column_profiles[index].has_ids and not _looks_like_code(cells[index])
        return (
            has_no_id
            and len(blank_columns) > 1
            and any(profile.is_date for profile in blank_columns)
        )

    def _is_sum_row(self, row: int, cells: Sequence[str], label: str) -> bool:
        """Checks whether a row is the sum of other rows, ignoring likely coincidences."""
        numbers = {i: n for i, n in self._numbers_by_column(cells).items() if n}
        if (
            not self._is_first_batch
            and row >= self._footer_start
            and self._exceeds_sums(row, numbers)
        ):
            return True
        sum_columns = self._matching_sum_columns(row, cells)
        if all(numbers[column] == 1 and self._is_binary(column) for column in sum_columns):
            return False  # a flag often equals the sum of the flags above it
        previous_row = self.cells(row - 1) if row else []
        mentions_group = any(
            cell and label != cell and cell in label.split() for cell in previous_row
        )
        if mentions_group or _SUBTOTAL_PATTERN.search(label):
            return True
        all_match = len(sum_columns) == len(numbers)
        if all_match and self._has_subtotals:
            return True
        if row == 1:  # it only repeats the first row
            return False
        for index in sum_columns:
            if np.count_nonzero(np.diff(self._running_sums(index))) < 3:
                continue  # it equals the only other number that is not 0, as a rare flag does
            magnitude, column_max = abs(numbers[index]), self._column_profiles[index].largest
            if (
                magnitude > 2 * column_max
                or len(re.sub(r"\D", "", cells[index]).strip("0")) >= _MIN_SIGNIFICANT_DIGITS
            ):
                return True
            if (
                all_match
                and magnitude > column_max
                and (len(sum_columns) > 1 or row >= self._footer_start)
            ):
                return True
        return False

    def _is_binary(self, column: int) -> bool:
        """Checks whether a column is binary (0 or 1)."""
        return bool(np.isin(np.diff(self._running_sums(column)), (0, 1)).all())

    def _exceeds_sums(self, row: int, numbers: Mapping[int, float]) -> bool:
        """Checks whether a row could be a total that includes earlier batches of the file."""
        return any(
            number
            >= self._running_sums(index)[row] - self._skipped_sums[index]
            > 20 * column_max
            > 0
            for index, number in numbers.items()
            for column_max in [self._column_profiles[index].largest]
        )

    def _has_means(self, row: int, cells: Sequence[str], label: str) -> bool:
        """Checks whether a row contains the column means of the preceding rows."""
        numbers, count = self._numbers_by_column(cells), row - self._skipped_count
        if not re.search(_MEAN_WORDS, label, re.IGNORECASE) or count < _MIN_ROWS:
            return False
        for index, number in numbers.items():
            mean = (self._running_sums(index)[row] - self._skipped_sums[index]) / count
            decimals = len(f"{number:.9f}".rstrip("0").partition(".")[2])
            if abs(number - mean) > (0.51 * 10**-decimals if decimals else 1e-9):
                return False
        return any(abs(n) < self._column_profiles[index].largest for index, n in numbers.items())

    @cached_property
    def _labels_in_data_rows(self) -> frozenset[str]:
        """Strings that resemble total labels but appear in complete rows, so count as data."""
        is_complete = self._has_label.copy()
        placeholders = pa.array([text.encode() for text in PLACEHOLDERS], pa.binary())
        for column, profile in zip(self._columns, self._column_profiles, strict=True):
            if profile.is_filled:
                is_complete &= _to_mask(column.is_valid()) & ~_to_mask(
                    pc.is_in(column, placeholders)
                )
        unique_values = (column.filter(pa.array(is_complete)).unique() for column in self._columns)
        return frozenset(
            decode_cell(cell) for column in unique_values for cell in column.to_pylist()
        )

    def _classify_note(self, row: int, cells: Sequence[str]) -> RowVerdict | None:
        if not self._looks_like_note(row, cells):
            return None
        index = next(index for index, cell in enumerate(cells) if cell)
        if self._column_profiles[index].is_typed or self._lacks_id_and_time(cells, index):
            return NOTE_ROW, True
        is_marked = _NOTE_PATTERN.match(cells[index]) or cells[index].endswith(":")
        return (NOTE_ROW, False) if is_marked or self._column_profiles[index].is_one_word else None

    def _looks_like_note(self, row: int, cells: Sequence[str]) -> bool:
        filled_indexes = [index for index, cell in enumerate(cells) if cell]
        text, profile = cells[filled_indexes[0]], self._column_profiles[filled_indexes[0]]
        if len(self._blank_columns(cells)) < len(filled_indexes):
            return False
        is_at_end = row > self._last_filled_row - _TRAILING_ROWS
        if _NOTE_PATTERN.match(text) or (text.endswith(":") and is_at_end):
            return is_at_end or profile.has_digits or profile.is_one_word
        if len(filled_indexes) > 1 or self._last_filled_row < _MIN_ROWS or is_blank(text):
            return False
        has_words = re.search(r"[^\W\d]{3}", text) is not None
        if profile.has_digits and has_words and not contains_digit(text):
            return True
        # A name of two words may be a key without values, but not among ids, numbers or dates.
        return (
            profile.is_one_word
            and has_words
            and len(text.split()) > (1 if profile.has_digits else 2)
        )

    def _has_large_number(self, cells: Sequence[str]) -> bool:
        """Checks whether a row has a number large enough to be a total."""
        pairs = zip(cells, self._column_profiles, strict=True)
        return any(
            profile.is_number and abs(self._parse_number(cell)) > 2 * profile.largest
            for cell, profile in pairs
        )

    def _numbers_by_column(self, cells: Sequence[str]) -> dict[int, float]:
        """Returns a row's values in the numeric columns, keyed by column index."""
        numbers = enumerate(map(self._parse_number, cells))
        return {
            i: n for i, n in numbers if self._column_profiles[i].is_number and not math.isnan(n)
        }

    def _matching_sum_columns(self, row: int, cells: Sequence[str]) -> list[int]:
        """Returns the columns in which the row equals the running total or group subtotal.

        The first row is compared with the rows below it.
        """
        indices = []
        for index, number in self._numbers_by_column(cells).items():
            prefix_sums = self._running_sums(index)
            baselines = (self._skipped_sums[index], prefix_sums[self._group_start])
            sums = (
                [prefix_sums[row] - start for start in baselines]
                if row
                else [prefix_sums[-1] - number]
            )
            if number and any(math.isclose(number, s, rel_tol=1e-5, abs_tol=0.011) for s in sums):
                indices.append(index)
        return indices

    def _running_sums(self, index: int) -> npt.NDArray[np.float64]:
        """Returns a column's prefix sums, starting with 0."""
        if index not in self._running_sums_cache:
            codes = self._columns[index].fill_null(b"").dictionary_encode()
            numbers = np.array(
                [self._parse_number(decode_cell(c)) for c in codes.dictionary.to_pylist()]
            )
            column = np.nan_to_num(numbers)[codes.indices.to_numpy()]
            self._running_sums_cache[index] = np.concatenate([[0.0], np.cumsum(column)])
        return self._running_sums_cache[index]

    def _parse_number(self, text: str) -> float:
        return cell_number(text, self._decimal)


def _may_have_labels(column: pa.Array) -> bool:
    data = column.buffers()[2]
    text = b"" if data is None else data.to_pybytes()
    return any(byte in text for byte in _LABEL_BYTES)


def _to_mask(flags: pa.Array) -> Mask:
    return np.asarray(flags.fill_null(False).to_numpy(zero_copy_only=False))


def _looks_like_code(label: str) -> bool:
    """Checks whether a label may be an id or product, such as ``total-17`` or ``Total 5W30``."""
    is_sentence = len(label.split()) > 2 or ":" in label
    return contains_digit(label) and not (is_sentence or re.search(r"\d{4}|\(", label))
