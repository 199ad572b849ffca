"""Finds rows of a spreadsheet that are not data: totals, notes, units and repeated headers.

A word alone proves nothing, as Total is also the name of a company. A row is only left out if it
also differs from the others in its shape, or if its numbers are their sums. Rows are judged by all
of their columns, so the result does not depend on which columns are read.
"""

from __future__ import annotations

import math
import re
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.reading.numbers import CURRENCIES, PLACEHOLDERS, UNIT_NAMES

TOTALS, NOTE, UNITS, HEADER = "totals", "a note", "units", "a repeated header"
Mask = npt.NDArray[np.bool_]

_SUBTOTAL = r"(?:sub|sous|grand)[ -]?totals?|zwischensumme|gesamt(?:summe|ergebnis)"
_TOTAL = (
    rf"{_SUBTOTAL}|total[se]?|totaal|total g[eé]n[eé]ral|sum|summe|suma|gesamt|insgesamt|ergebnis"
    "|razem|итого|合计|合計|总计|小计"
)
_STATISTIC = r"all|overall|average|avg|mean|median|count|min|max|minimum|maximum|durchschnitt"
_LABEL = re.compile(rf"\W*(?:{_TOTAL}|{_STATISTIC})(?: ?\(.*\))?\W*", re.IGNORECASE)
_LONG_LABEL = re.compile(rf"\W*(?:{_TOTAL})\b.{{0,40}}|.{{0,40}}\b(?:{_TOTAL})\W*", re.IGNORECASE)
"""A label with the name of a group, such as ``Paris Total`` or ``Total for June``."""
_ONLY_LABEL = re.compile(rf"\b(?:{_SUBTOTAL})\b", re.IGNORECASE)
"""Words that are never a value."""
_MAY_BE_LABEL = r"(?i)tota|summe|gesamt|ergebnis|合计|合計|总计|小计"
_IN_LABELS = b"aAeE\xe5\xe8"
"""Each of those words has one of these bytes, which numbers and dates lack."""
_NOTE = re.compile(
    r"(?:#|\*+|//|--) ?[^\W\d]+ |```|©|[-=_*]{3}|\(?\d[\d,.]* (?:rows?|records?)\b|page \d"
    r"|(?:notes?|sources?|quelle|stand|filters?|applied filters)\s*:"
    r"|(?:report |data )?(?:generated|exported|created|printed|downloaded|prepared)"
    r"(?: on\b| by\b| at\b| from\b|:)|end of |copyright |confidential\b",
    re.IGNORECASE,
)
_UNIT = re.compile(rf"[(\[]\D+[)\]]|(?:in )?(?:{CURRENCIES}|%|{UNIT_NAMES})|(?i:[dmy./-]{{8,10}})")
_NUMBER = re.compile(rf"[-+(]?(?:{CURRENCIES})? ?-?\d[\d.,'\s]*(?:{CURRENCIES}|%|{UNIT_NAMES})?\)?")
_LAST_ROWS = 8
"""The rows at the end in which totals are looked for under any label."""
_SAMPLE, _FEWEST = 500, 5
"""The most and the fewest rows from which the usual shape of a row is taken."""
_USUAL = 0.98


@dataclass(frozen=True, slots=True)
class ExtraRow:
    """A row that is not data. ``place`` is such as ``row 7``, and ``text`` its first cell."""

    place: str
    kind: str
    text: str


def described(file: str, rows: Sequence[ExtraRow]) -> Iterator[str]:
    """One sentence for each kind of row that was left out."""
    for kind, count in Counter(row.kind for row in rows).items():
        first = next(row for row in rows if row.kind == kind)
        more = f", and {count - 1:,} more like it" if count > 1 else ""
        yield f"{file}: left out {first.place} with {kind} ({first.text[:60]!r}){more}"


def kind_of_line(cells: Sequence[str], *, is_at_end: bool) -> str | None:
    """What a line with the wrong number of fields is, or None if it may be a damaged row."""
    first, *others = [cell.strip() for cell in cells if cell.strip()]
    if _LONG_LABEL.fullmatch(first) and all(map(_NUMBER.fullmatch, others)):
        is_plain = _LABEL.fullmatch(first) or _ONLY_LABEL.search(first)
        return TOTALS if is_plain or is_at_end else None
    is_sentence = len(cells) == 1 and len(first.split()) > 2 and first[0].isupper()
    return NOTE if _NOTE.match(first) or (is_at_end and is_sentence) else None


def extra_rows(
    names: Sequence[str], columns: Sequence[pa.Array], first_row: int, decimal: str | None
) -> dict[int, ExtraRow]:
    """The rows that are not data, by their index in ``columns``, which are text or bytes."""
    if len(columns) < 2 or not len(columns[0]):
        return {}
    sheet = _Sheet(names, [column.cast(pa.binary()) for column in columns], decimal)
    extra: dict[int, ExtraRow] = {}
    for row in sheet.candidates():
        cells = sheet.cells(row)
        if any(cells) and (kind := sheet.kind_of(row, cells, is_first=first_row + row == 1)):
            extra[row] = ExtraRow(f"row {first_row + row}", kind, next(filter(None, cells)))
            sheet.leave_out(row)
    return extra


@dataclass(frozen=True, slots=True)
class _Shape:
    """What nearly all cells of a column are like; ``largest`` is the largest number seen."""

    is_filled: bool
    is_number: bool
    has_digits: bool
    is_one_word: bool
    largest: float


class _Sheet:
    """Some rows of a file. Few of them are looked at singly, as that is slow."""

    def __init__(
        self, names: Sequence[str], columns: Sequence[pa.Array], decimal: str | None
    ) -> None:
        self._names, self._columns, self._decimal = names, columns, decimal
        self._rows = len(columns[0])
        self._filled = np.full(self._rows, len(columns))
        for column in columns:
            if column.null_count:
                self._filled -= _mask(column.is_null())
        self._labelled = self._with_labels()
        self._suspects = (self._labelled | self._sparse() | self._headers()) & (self._filled > 0)
        self._running: dict[int, npt.NDArray[np.float64]] = {}
        self._left_out = np.zeros(len(columns))
        self._group_start = 0
        self._last = self._rows - 1 - int(np.argmax(self._filled[::-1] > 0))

    def candidates(self) -> list[int]:
        """The rows that may not be data, in order."""
        ends = [0, *range(max(0, self._last + 1 - _LAST_ROWS), self._last + 1)]
        return sorted({*ends, *np.flatnonzero(self._suspects).tolist()})

    def cells(self, row: int) -> list[str]:
        """The texts of a row; "" for null."""
        return [_text(column[row].as_py()) for column in self._columns]

    def kind_of(self, row: int, cells: Sequence[str], *, is_first: bool) -> str | None:
        """What a row has instead of data, or None."""
        if [cell.casefold() for cell in cells] == [name.casefold() for name in self._names]:
            return HEADER
        if not self._shapes:
            return None
        if is_first and self._has_units(cells):
            return UNITS
        if self._has_totals(row, cells):
            return TOTALS
        return NOTE if self._is_note(row, cells) else None

    def leave_out(self, row: int) -> None:
        """Excludes a row from the sums of later ones, and starts a new group for subtotals."""
        self._left_out += np.nan_to_num([self._number(cell) for cell in self.cells(row)])
        self._group_start = row + 1

    def _with_labels(self) -> Mask:
        labelled = np.zeros(self._rows, np.bool_)
        for column in self._columns:
            # One search through all of a column's bytes is much faster than one for each cell.
            if (data := column.buffers()[2]) is None:
                continue
            text = data.to_pybytes()
            if not any(byte in text for byte in _IN_LABELS):
                continue
            ends = pa.py_buffer(np.array([0, data.size], np.int64))
            whole = pa.Array.from_buffers(pa.large_binary(), 1, [None, ends, data])
            if pc.match_substring_regex(whole, _MAY_BE_LABEL)[0].as_py():
                labelled |= _mask(pc.match_substring_regex(column, _MAY_BE_LABEL))
        return labelled

    def _sparse(self) -> Mask:
        """Rows with at most half as many cells as others, unless that is common in the file."""
        usual = np.median(self._filled[self._filled > 0]) if self._filled.any() else 0
        sparse: Mask = (self._filled > 0) & (self._filled <= usual / 2)
        return sparse if sparse.sum() <= max(_LAST_ROWS, self._rows / 4) else np.zeros_like(sparse)

    def _headers(self) -> Mask:
        # The first cell of a header can have a byte-order mark, where files were concatenated.
        place = max((place for place, name in enumerate(self._names) if name), default=0)
        return _mask(pc.equal(self._columns[place], self._names[place].encode()))

    @cached_property
    def _shapes(self) -> list[_Shape]:
        """The shape of each column; empty if there are no ordinary rows."""
        rows = np.flatnonzero(~self._suspects & (self._filled > 0))
        rows = rows[rows != self._last]
        rows = rows[1:] if len(rows) > 1 else rows  # the first may have units
        sample = pa.array(rows[:: -(len(rows) // _SAMPLE + 1)])
        if not len(sample):
            return []
        return [self._shape(column.take(sample).to_pylist()) for column in self._columns]

    def _shape(self, cells: Sequence[bytes | None]) -> _Shape:
        texts = [text for text in map(_text, cells) if not _is_blank(text)]
        numbers = [abs(number) for number in map(self._number, texts) if not math.isnan(number)]
        most = max(1.0, _USUAL * len(texts))
        return _Shape(
            is_filled=len(texts) >= _USUAL * len(cells),
            is_number=len(numbers) >= most,
            has_digits=sum(map(_has_digits, texts)) >= most,
            is_one_word=sum(" " not in text for text in texts) >= most,
            largest=max(numbers, default=0.0),
        )

    def _blanks(self, cells: Sequence[str]) -> list[_Shape]:
        """The columns that a row lacks, although other rows have them."""
        pairs = zip(cells, self._shapes, strict=True)
        return [shape for cell, shape in pairs if shape.is_filled and _is_blank(cell)]

    def _has_units(self, cells: Sequence[str]) -> bool:
        pairs = [(c, s) for c, s in zip(cells, self._shapes, strict=True) if not _is_blank(c)]
        of_numbers = [cell for cell, shape in pairs if shape.is_number]
        if not pairs:  # only dashes, for numbers without a unit
            return self._last >= _FEWEST and not all(cells) and len(self._blanks(cells)) > 2
        if not of_numbers or self._last < _FEWEST or any(map(_NUMBER.fullmatch, of_numbers)):
            return False
        of_texts = [cell for cell, shape in pairs if not shape.is_number]
        if not all(map(_UNIT.fullmatch, of_texts)):
            return False
        is_known = any(map(_UNIT.fullmatch, of_numbers))
        return is_known or (len(of_numbers) > 1 and not any(map(_has_digits, of_numbers)))

    def _has_totals(self, row: int, cells: Sequence[str]) -> bool:
        texts = [i for i, c in enumerate(cells) if not (_is_blank(c) or _NUMBER.fullmatch(c))]
        for place in texts:
            if _LABEL.fullmatch(cells[place]) or _LONG_LABEL.fullmatch(cells[place]):
                return self._is_labelled_total(row, cells, place, is_alone=len(texts) == 1)
        if texts or row - self._group_start < 3 or not self._stands_out(cells):
            return False
        return self._sums(row, cells) >= (1 if self._blanks(cells) else 2)

    def _is_labelled_total(
        self, row: int, cells: Sequence[str], place: int, *, is_alone: bool
    ) -> bool:
        """``place`` is the column with the label; ``is_alone`` means that no other has text."""
        label, blanks = cells[place], self._blanks(cells)
        is_at_end = row > self._last - _LAST_ROWS
        is_plain = _LABEL.fullmatch(label) is not None
        is_misplaced = self._shapes[place].has_digits and not _is_like_a_code(label)
        lacks_text = any(not shape.is_number for shape in blanks)
        if _ONLY_LABEL.search(label) and (blanks or is_alone):
            return is_alone or self._sums(row, cells) > 0
        if is_misplaced and is_alone and (blanks or (is_plain and is_at_end)):
            return True
        if is_misplaced:
            return self._sums(row, cells) > 0
        if blanks:
            if label in self._values:
                return False
            return (is_plain and is_alone and lacks_text) or self._sums(row, cells) > 0
        # A complete row is data, such as the rows for both sexes in statistics, unless it is the
        # only one of its kind, below all others.
        if not (is_plain and is_alone and row == self._last >= _FEWEST):
            return False
        is_single = pc.sum(pc.equal(self._columns[place], self._columns[place][row])).as_py() == 1
        return bool(is_single) and self._sums(row, cells) > 0

    @cached_property
    def _values(self) -> frozenset[str]:
        """Texts like labels that complete rows have, and that are therefore ordinary values."""
        complete = self._labelled.copy()
        for column, shape in zip(self._columns, self._shapes, strict=True):
            if shape.is_filled:
                complete &= _mask(column.is_valid())
        texts = (column.filter(pa.array(complete)).unique() for column in self._columns)
        return frozenset(_text(cell) for column in texts for cell in column.to_pylist())

    def _is_note(self, row: int, cells: Sequence[str]) -> bool:
        filled = [place for place, cell in enumerate(cells) if cell]
        text, shape = cells[filled[0]], self._shapes[filled[0]]
        if len(self._blanks(cells)) < len(filled):
            return False
        is_at_end = row > self._last - _LAST_ROWS
        if _NOTE.match(text) or (text.endswith(":") and is_at_end):
            return is_at_end or shape.has_digits or shape.is_one_word
        if len(filled) > 1 or self._last < _FEWEST or _is_blank(text):
            return False
        has_words = re.search(r"[^\W\d]{3}", text) is not None
        if shape.has_digits and has_words and not _has_digits(text):
            return True
        # A name of two words may be a key without values, but not among ids, numbers or dates.
        return (
            shape.is_one_word and has_words and len(text.split()) > (1 if shape.has_digits else 2)
        )

    def _stands_out(self, cells: Sequence[str]) -> bool:
        """Whether a row has a number far above the others, without which it cannot be their sum."""
        pairs = zip(cells, self._shapes, strict=True)
        return any(s.is_number and abs(self._number(c)) > 2 * s.largest for c, s in pairs)

    def _sums(self, row: int, cells: Sequence[str]) -> int:
        """The number of cells that are the sum of the rows above, or of those in their group."""
        count = 0
        for place, number in enumerate(map(self._number, cells)):
            if number and not math.isnan(number) and self._shapes[place].is_number:
                running = self._running_sums(place)
                sums = (self._left_out[place], running[self._group_start])
                count += any(
                    math.isclose(number, running[row] - before, rel_tol=1e-5, abs_tol=0.011)
                    for before in sums
                )
        return count

    def _running_sums(self, place: int) -> npt.NDArray[np.float64]:
        """For each row, the sum of a column's numbers above it."""
        if place not in self._running:
            codes = self._columns[place].fill_null(b"").dictionary_encode()
            numbers = np.array([self._number(_text(c)) for c in codes.dictionary.to_pylist()])
            column = np.nan_to_num(numbers)[codes.indices.to_numpy()]
            self._running[place] = np.concatenate([[0.0], np.cumsum(column)])
        return self._running[place]

    def _number(self, text: str) -> float:
        """The number in a cell, or NaN."""
        if _NUMBER.fullmatch(text):
            point = "," if self._decimal == "," else "."
            with suppress(ValueError):
                number = float(re.sub(rf"[^\d{point}]", "", text).replace(",", "."))
                return -number if "-" in text or "(" in text else number
        return math.nan


def _mask(flags: pa.Array) -> Mask:
    return np.asarray(flags.fill_null(False).to_numpy(zero_copy_only=False))


def _text(cell: bytes | None) -> str:
    return (cell or b"").decode(errors="replace").strip().removeprefix("\ufeff")


def _is_blank(text: str) -> bool:
    return not text or text.casefold() in PLACEHOLDERS


def _has_digits(text: str) -> bool:
    return re.search(r"\d", text) is not None


def _is_like_a_code(label: str) -> bool:
    """Whether a text may be an id or a product's name, such as ``total-17`` or ``Total 5W30``."""
    return _has_digits(label) and not re.search(r"\d{4}|\(", label)
