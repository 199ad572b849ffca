"""Finds rows of a spreadsheet that are not data: totals, notes, units and repeated headers.

A word or an empty cell proves nothing, as Total is also the name of a company. A row is only left
out if its numbers are the sums or means of the others, or if it does not fit the table: it has text
among numbers or dates, or neither an id nor a time. Other rows that look like totals or notes are
kept, and reported. Rows are judged by all of their columns, so the result does not depend on which
columns are read.
"""

from __future__ import annotations

import math
import re
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.errors import BadInput
from tondo.features.reading.numbers import CURRENCIES, PLACEHOLDERS, UNIT_NAMES
from tondo.features.reading.subtotals import subtotal_rows

TOTALS, NOTE, UNITS, HEADER = "totals", "a note", "units", "a repeated header"
_LOOKS = {TOTALS: "a total", NOTE: "a note"}
Mask = npt.NDArray[np.bool_]
Verdict = tuple[str, bool]
"""What a row seems to have instead of data, and whether that is certain."""

_SUBTOTAL = r"(?:sub|sous|grand)[ -]?totals?|zwischensumme|gesamt(?:summe|ergebnis)"
_TOTAL = (
    rf"{_SUBTOTAL}|total[se]?|totaal|total g[eé]n[eé]ral|sum|summe|suma|gesamt|insgesamt|ergebnis"
    "|razem|итого|合计|合計|总计|小计"
)
_MEAN = r"average|avg|mean|durchschnitt"
_STATISTIC = rf"{_MEAN}|all|overall|median|count|min|max|minimum|maximum"
_LABEL = re.compile(rf"\W*(?:{_TOTAL}|{_STATISTIC})(?: ?\(.*\))?\W*", re.IGNORECASE)
_LONG_LABEL = re.compile(rf"\W*(?:{_TOTAL})\b.{{0,40}}|.{{0,40}}\b(?:{_TOTAL})\W*", re.IGNORECASE)
"""A label with the name of a group, such as ``Paris Total`` or ``Total for June``."""
_ONLY_LABEL = re.compile(rf"\b(?:{_SUBTOTAL})\b", re.IGNORECASE)
"""Words that are not also names."""
_MAY_BE_LABEL = r"(?i)tota|summe|gesamt|ergebnis|合计|合計|总计|小计"
_IN_LABELS = b"aAeEuU\xe5\xe8"
"""Each of those words has one of these bytes, which numbers and dates lack."""
_NOTE = re.compile(
    r"(?:#|\*+|//|--) ?[^\W\d]+ |```|©|[-=_*]{3}|\(?\d[\d,.]* (?:rows?|records?)\b|page \d"
    r"|(?:notes?|sources?|quelle|stand|filters?|applied filters)\s*:"
    r"|(?:report |data )?(?:generated|exported|created|printed|downloaded|prepared)"
    r"(?: on\b| by\b| at\b| from\b|:)|end of |copyright |confidential\b",
    re.IGNORECASE,
)
_UNIT = re.compile(rf"[(\[]\D+[)\]]|(?:in )?(?:{CURRENCIES}|%|{UNIT_NAMES})|(?i:[dmy./-]{{8,10}})")
_NUMBER = re.compile(
    rf"[-+(\u2212]?(?:{CURRENCIES})? ?[-\u2212]?\d[\d.,'\s]*(?:(?<=\d)- ?)?"
    rf"(?:{CURRENCIES}|%|{UNIT_NAMES})?\)?"
)
_DATE = re.compile(r"\d{1,4}[-/. ](?:\d\d?|[^\W\d]{3,9})[-/. ]\d{1,4}(?:[T ,].*)?")
_LAST_ROWS = 8
"""The rows at the end in which totals are looked for under any label."""
_SAMPLE, _FEWEST = 500, 5
"""The most and the fewest rows from which the usual shape of a row is taken."""
_USUAL = 0.98
_MANY_DIGITS = 4
"""A number with this many significant digits does not equal a sum by chance."""


@dataclass(frozen=True, slots=True)
class ExtraRow:
    """A row that is not data, or that only looks so and ``is_kept``.

    ``place`` is such as ``row 7``, and ``text`` is its first cell.
    """

    place: str
    kind: str
    text: str
    is_kept: bool = False


def described(file: str, rows: Sequence[ExtraRow]) -> Iterator[str]:
    """One sentence for each kind of row that was left out, or kept in doubt."""
    for (kind, is_kept), count in Counter((row.kind, row.is_kept) for row in rows).items():
        first = next(row for row in rows if (row.kind, row.is_kept) == (kind, is_kept))
        more = f", and {count - 1:,} more like it" if count > 1 else ""
        if is_kept:
            label = f" ({first.text[:60]!r})" if first.text else ""
            yield (
                f"{file}: kept {first.place}, which looks like {_LOOKS[kind]}{label}{more}; "
                "remove it from the file if it is not data"
            )
        else:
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
    """The rows that are or may not be data, by their index in ``columns`` (text or bytes)."""
    if len(columns) < 2 or not len(columns[0]):
        return {}
    sheet = _Sheet(names, [column.cast(pa.binary()) for column in columns], decimal, first_row)
    extra: dict[int, ExtraRow] = {}
    for row in sheet.candidates():
        cells = sheet.cells(row)
        if sheet.is_reordered_header(cells):
            raise BadInput(
                f"row {first_row + row} repeats the header in another order: {', '.join(cells)}",
                "Save the rows from there on as a second file; columns are then matched by name.",
            )
        if any(cells) and (verdict := sheet.judge(row, cells)):
            kind, is_certain = verdict
            text = next(filter(None, cells))
            extra[row] = ExtraRow(f"row {first_row + row}", kind, text, is_kept=not is_certain)
            if is_certain:
                sheet.leave_out(row, kind)
    left_out = [index for index, row in extra.items() if not row.is_kept]
    for row, label in sheet.subtotals(left_out).items():
        extra.setdefault(row, ExtraRow(f"row {first_row + row}", TOTALS, label, is_kept=True))
    return dict(sorted(extra.items()))


@dataclass(frozen=True, slots=True)
class _Shape:
    """What nearly all cells of a column are like; ``largest`` is the largest number seen."""

    is_filled: bool
    is_number: bool
    is_date: bool
    has_digits: bool
    is_one_word: bool
    largest: float

    @property
    def is_typed(self) -> bool:
        """Whether a word cannot be a value of the column."""
        return self.is_number or self.is_date

    @property
    def has_ids(self) -> bool:
        """Whether the values are like ``A-17``."""
        return self.has_digits and self.is_one_word


class _Sheet:
    """Some rows of a file. Few of them are looked at singly, as that is slow."""

    def __init__(
        self, names: Sequence[str], columns: Sequence[pa.Array], decimal: str | None, first_row: int
    ) -> None:
        self._names, self._columns, self._decimal = names, columns, decimal
        self._rows, self._is_first_piece = len(columns[0]), first_row == 1
        self._filled = np.full(self._rows, len(columns))
        for column in columns:
            if column.null_count:
                self._filled -= _mask(column.is_null())
        self._texts = [column for column in columns if _may_have_labels(column)]
        self._labelled = self._with_labels()
        self._suspects = (self._labelled | self._sparse() | self._headers()) & (self._filled > 0)
        self._running: dict[int, npt.NDArray[np.float64]] = {}
        self._left_out = np.zeros(len(columns))
        self._group_start = self._rows_left_out = 0
        self._has_subtotals = False
        self._last = self._rows - 1 - int(np.argmax(self._filled[::-1] > 0))
        self._closing = self._last + 1  # the first of the labelled rows at the end
        while self._closing > max(1, self._last + 1 - _LAST_ROWS):
            if not any(map(_LABEL.fullmatch, self.cells(self._closing - 1))):
                break
            self._closing -= 1
            self._suspects[self._closing] = True

    def candidates(self) -> list[int]:
        """The rows that may not be data, in order."""
        ends = [0, *range(max(0, self._last + 1 - _LAST_ROWS), self._last + 1)]
        return sorted({*ends, *np.flatnonzero(self._suspects).tolist()})

    def cells(self, row: int) -> list[str]:
        """The texts of a row; "" for null."""
        return [_text(column[row].as_py()) for column in self._columns]

    def judge(self, row: int, cells: Sequence[str]) -> Verdict | None:
        """What a row seems to have instead of data, or None."""
        if [cell.casefold() for cell in cells] == [name.casefold() for name in self._names]:
            return HEADER, True
        if not self._shapes:
            return None
        if self._is_first_piece and row == 0 and self._has_units(cells):
            return UNITS, True
        return self._as_totals(row, cells) or self._as_note(row, cells)

    def is_reordered_header(self, cells: Sequence[str]) -> bool:
        """Whether a row has the header's names in another order, as data with numbers cannot."""
        is_reordered = [*cells] != [*self._names] and sorted(cells) == sorted(self._names)
        has_words = is_reordered and not any(map(_NUMBER.fullmatch, cells))
        return has_words and any(shape.is_typed for shape in self._shapes)

    def leave_out(self, row: int, kind: str) -> None:
        """Excludes a row from the sums of later ones, and starts a new group for subtotals."""
        self._left_out += np.nan_to_num([self._number(cell) for cell in self.cells(row)])
        self._group_start = row + 1
        self._rows_left_out += 1
        self._has_subtotals |= kind == TOTALS

    def subtotals(self, left_out: list[int]) -> dict[int, str]:
        """The labels, by index, of rows that add up the others, apart from those ``left_out``."""
        return subtotal_rows(self._texts, lambda: self._number_columns(left_out))

    def _number_columns(self, left_out: list[int]) -> Iterator[npt.NDArray[np.float64]]:
        for place in (place for place, shape in enumerate(self._shapes) if shape.is_number):
            numbers = None
            if self._decimal != ",":
                with suppress(pa.ArrowInvalid):  # much faster, for plain numbers
                    floats = self._columns[place].cast(pa.float64())
                    numbers = floats.to_numpy(zero_copy_only=False, writable=True)
            if numbers is None:
                numbers = np.diff(self._running_sums(place))
            numbers[left_out] = 0
            yield numbers

    def _with_labels(self) -> Mask:
        labelled = np.zeros(self._rows, np.bool_)
        for column in self._texts:
            # One search through all of a column's bytes is much faster than one for each cell.
            data = column.buffers()[2]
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
        names = pa.array([name.encode() for name in self._names], pa.binary())
        in_any_order = _mask(pc.is_in(self._columns[place], names))
        if not in_any_order.any():
            return in_any_order
        for column in self._columns:
            in_any_order = in_any_order & _mask(pc.is_in(column, names))
        return in_any_order | _mask(pc.equal(self._columns[place], self._names[place].encode()))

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
            is_date=sum(_DATE.fullmatch(text) is not None for text in texts) >= most,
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

    def _as_totals(self, row: int, cells: Sequence[str]) -> Verdict | None:
        texts = [i for i, c in enumerate(cells) if not (_is_blank(c) or _NUMBER.fullmatch(c))]
        for place in texts:
            if _LABEL.fullmatch(cells[place]) or _LONG_LABEL.fullmatch(cells[place]):
                return self._as_labelled_totals(row, cells, place, is_alone=len(texts) == 1)
        if texts or row - self._group_start < 3 or not self._stands_out(cells):
            return None
        needed = 1 if self._blanks(cells) else 2
        return (TOTALS, True) if len(self._sums(row, cells)) >= needed else None

    def _as_labelled_totals(
        self, row: int, cells: Sequence[str], place: int, *, is_alone: bool
    ) -> Verdict | None:
        """``place`` is the column with the label; ``is_alone`` means that no other has text."""
        label, shape, blanks = cells[place], self._shapes[place], self._blanks(cells)
        is_plain = bool(_LABEL.fullmatch(label) or _ONLY_LABEL.search(label))
        is_closing = row >= self._closing
        if shape.is_typed and not _is_like_a_code(label):
            if is_alone and (blanks or (is_plain and row > self._last - _LAST_ROWS)):
                return TOTALS, True
        elif is_plain and is_alone and self._lacks_id_and_time(cells, place):
            return TOTALS, True
        elif blanks:
            if label in self._values and not (is_plain and shape.has_ids):
                return None
        elif not (shape.has_ids or (is_alone and _ONLY_LABEL.search(label))):
            # A complete row is data, such as the rows for both sexes in statistics, unless it is
            # the only one of its kind, below all others.
            column = self._columns[place]
            if not (is_alone and is_closing and row >= _FEWEST):
                return None
            if pc.equal(column, column[row]).true_count > 1:
                return None
        if self._adds_up(row, cells, label):
            return TOTALS, True
        if is_alone and is_closing and self._has_means(row, cells, label):
            return TOTALS, True
        return (TOTALS, False) if is_alone and (blanks or is_plain) else None

    def _lacks_id_and_time(self, cells: Sequence[str], place: int) -> bool:
        """Whether a row has a word instead of its id, and lacks its time and more."""
        blanks = self._blanks(cells)
        has_no_id = self._shapes[place].has_ids and not _is_like_a_code(cells[place])
        return has_no_id and len(blanks) > 1 and any(shape.is_date for shape in blanks)

    def _adds_up(self, row: int, cells: Sequence[str], label: str) -> bool:
        """Whether a row has the sums of others, and not by chance, as small numbers may."""
        numbers = {i: n for i, n in self._numbers(cells).items() if n}
        if not self._is_first_piece and row >= self._closing and self._exceeds_sums(row, numbers):
            return True
        sums = self._sums(row, cells)
        if all(numbers[column] == 1 and self._has_flags(column) for column in sums):
            return False  # a flag often equals the sum of the flags above it
        above = self.cells(row - 1) if row else []
        names_group = any(cell and label != cell and cell in label.split() for cell in above)
        if names_group or _ONLY_LABEL.search(label):
            return True
        are_all = len(sums) == len(numbers)
        if are_all and self._has_subtotals:
            return True
        if row == 1:  # it only repeats the first row
            return False
        for place in sums:
            if np.count_nonzero(np.diff(self._running_sums(place))) < 3:
                continue  # it equals the only other number that is not 0, as a rare flag does
            size, largest = abs(numbers[place]), self._shapes[place].largest
            if (
                size > 2 * largest
                or len(re.sub(r"\D", "", cells[place]).strip("0")) >= _MANY_DIGITS
            ):
                return True
            if are_all and size > largest and (len(sums) > 1 or row >= self._closing):
                return True
        return False

    def _has_flags(self, column: int) -> bool:
        """Whether a column has no numbers other than 0 and 1."""
        return bool(np.isin(np.diff(self._running_sums(column)), (0, 1)).all())

    def _exceeds_sums(self, row: int, numbers: Mapping[int, float]) -> bool:
        """Whether a row may have the sums of a large file, whose earlier pieces are gone."""
        return any(
            number >= self._running_sums(place)[row] - self._left_out[place] > 20 * largest > 0
            for place, number in numbers.items()
            for largest in [self._shapes[place].largest]
        )

    def _has_means(self, row: int, cells: Sequence[str], label: str) -> bool:
        """Whether all numbers of a row are the means of the rows above, up to rounding."""
        numbers, count = self._numbers(cells), row - self._rows_left_out
        if not re.search(_MEAN, label, re.IGNORECASE) or count < _FEWEST:
            return False
        for place, number in numbers.items():
            mean = (self._running_sums(place)[row] - self._left_out[place]) / count
            decimals = len(f"{number:.9f}".rstrip("0").partition(".")[2])
            if abs(number - mean) > (0.51 * 10**-decimals if decimals else 1e-9):
                return False
        return any(abs(n) < self._shapes[place].largest for place, n in numbers.items())

    @cached_property
    def _values(self) -> frozenset[str]:
        """Texts like labels that complete rows have, and that are therefore ordinary values."""
        complete = self._labelled.copy()
        placeholders = pa.array([text.encode() for text in PLACEHOLDERS], pa.binary())
        for column, shape in zip(self._columns, self._shapes, strict=True):
            if shape.is_filled:
                complete &= _mask(column.is_valid()) & ~_mask(pc.is_in(column, placeholders))
        texts = (column.filter(pa.array(complete)).unique() for column in self._columns)
        return frozenset(_text(cell) for column in texts for cell in column.to_pylist())

    def _as_note(self, row: int, cells: Sequence[str]) -> Verdict | None:
        if not self._is_like_a_note(row, cells):
            return None
        place = next(place for place, cell in enumerate(cells) if cell)
        if self._shapes[place].is_typed or self._lacks_id_and_time(cells, place):
            return NOTE, True
        is_marked = _NOTE.match(cells[place]) or cells[place].endswith(":")
        return (NOTE, False) if is_marked or self._shapes[place].is_one_word else None

    def _is_like_a_note(self, row: int, cells: Sequence[str]) -> bool:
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

    def _numbers(self, cells: Sequence[str]) -> dict[int, float]:
        """A row's numbers in the columns of numbers."""
        numbers = enumerate(map(self._number, cells))
        return {i: n for i, n in numbers if self._shapes[i].is_number and not math.isnan(n)}

    def _sums(self, row: int, cells: Sequence[str]) -> list[int]:
        """The columns in which a row has the sum of the rows above, or of those in its group.

        The first row is compared with the rows below it.
        """
        places = []
        for place, number in self._numbers(cells).items():
            running = self._running_sums(place)
            starts = (self._left_out[place], running[self._group_start])
            sums = [running[row] - start for start in starts] if row else [running[-1] - number]
            if number and any(math.isclose(number, s, rel_tol=1e-5, abs_tol=0.011) for s in sums):
                places.append(place)
        return places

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
                return -number if re.search("[-(\u2212]", text) else number
        return math.nan


def _may_have_labels(column: pa.Array) -> bool:
    data = column.buffers()[2]
    text = b"" if data is None else data.to_pybytes()
    return any(byte in text for byte in _IN_LABELS)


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
    is_sentence = len(label.split()) > 2 or ":" in label
    return _has_digits(label) and not (is_sentence or re.search(r"\d{4}|\(", label))
