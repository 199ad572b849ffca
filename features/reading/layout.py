"""Detects the layout of delimited text: separator, header and decimal separator."""

from __future__ import annotations

import csv
import io
import itertools
import operator
import re
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence, Set
from contextlib import suppress
from dataclasses import dataclass, field
from functools import lru_cache

import numpy as np
import pyarrow as pa

from tondo.features.findings import Finding
from tondo.features.reading.column import AMBIGUOUS_MARKER
from tondo.features.reading.extra_rows import ExtraRow, Mask, describe_extra_rows, find_extra_rows
from tondo.features.reading.names import normalize_name
from tondo.features.reading.numbers import infer_decimal_separator
from tondo.features.reading.piece import FileBatch, FileReader
from tondo.features.reading.unnamed import holds_data, name_columns
from tondo.features.values.dtypes import DType

_SEPARATORS = ",;\t|"
_SEPARATOR_LINE = re.compile(r"sep=([\t !#-/:-@\[\]-`{-~])\r?\n", re.IGNORECASE)
_BLANK_LINE = re.compile(r"^ +\r?$", re.MULTILINE)
_MAX_HEADER_ROWS = 50
"""The number of rows that are searched for the header."""
_SAMPLE_ROWS = 5_000
NumberedRow = tuple[int, list[str]]
"""A parsed row: (ending line number, fields)."""


@dataclass(frozen=True, slots=True)
class TextLayout:
    """The detected dialect and header position of a delimited text file.

    Attributes:
        header: The cells of the header, some of which may be empty.
        names: The names of the columns.
        lines: The number of lines up to and including the header.
        spaced: Whether separators are followed by spaces.
        has_blank: Whether the file contains whitespace-only lines.
        escaped: Whether quotes are backslash-escaped (MySQL, Spark) instead of doubled.
        decimal: The decimal separator; see ``Column``.
    """

    separator: str
    header: tuple[str, ...]
    names: tuple[str, ...]
    lines: int
    spaced: bool
    has_blank: bool
    escaped: bool
    decimal: str | None


@dataclass(frozen=True, slots=True)
class TextTableReader(FileReader):
    """The base class of readers for files in which all values are text."""

    layout: TextLayout = field(kw_only=True)

    def build_batch(
        self,
        names: Sequence[str],
        columns: Sequence[pa.Array],
        first_row: int = 1,
        skipped_rows: Sequence[ExtraRow] = (),
    ) -> FileBatch:
        """Builds a batch of the named columns, dropping empty rows and non-data rows.

        ``skipped_rows`` lists the lines that the parser already skipped, which are included in the
        batch's warnings.
        """
        columns_by_name = dict(zip(self.names[::-1], columns[::-1], strict=True))
        values = {name: columns_by_name[name] for name in names}
        non_data_rows = find_extra_rows(self.layout.header, columns, first_row, self.layout.decimal)
        remarks = tuple(
            describe_extra_rows(self.file.name, [*non_data_rows.values(), *skipped_rows])
        )
        keep_mask = np.zeros(len(columns[0]), np.bool_)
        for column in values.values():
            keep_mask |= (
                column.is_valid().to_numpy(zero_copy_only=False) if column.null_count else True
            )
        if names and not keep_mask.all():
            remarks += self._empty_row_warnings(columns, ~keep_mask, non_data_rows, first_row)
        keep_mask[[index for index, row in non_data_rows.items() if not row.is_kept]] = False
        row_numbers = None
        if not keep_mask.all():
            values = {name: column.filter(pa.array(keep_mask)) for name, column in values.items()}
            row_numbers = (np.flatnonzero(keep_mask) + first_row).tolist()
        return FileBatch(
            values, int(keep_mask.sum()), first_row, self.layout.decimal, row_numbers, remarks
        )

    def _empty_row_warnings(
        self,
        columns: Sequence[pa.Array],
        is_empty: Mask,
        non_data_rows: Iterable[int],
        first_row: int,
    ) -> tuple[Finding, ...]:
        """Returns a warning about rows that have values only in unread columns."""
        valid_masks = [column.is_valid().to_numpy(zero_copy_only=False) for column in columns]
        has_only_unread_values = is_empty & np.any(valid_masks, axis=0)
        has_only_unread_values[list(non_data_rows)] = False  # these have their own remark
        kind = "values only in ignored columns"
        rows = np.flatnonzero(has_only_unread_values) + first_row
        overflow_note = f", and {len(rows) - 1:,} more like it" if len(rows) > 1 else ""
        return (
            (
                Finding(
                    "non-data-rows",
                    f"{self.file.name}: skipped row {rows[0]} with {kind}{overflow_note}",
                    subject=self.file.name,
                ),
            )
            if len(rows)
            else ()
        )


def detect_layout(
    text: str, columns: Mapping[str, DType], decimal: str | None = None
) -> TextLayout:
    """Detects the layout from a sample of the file's first lines.

    The header is the row that matches the most declared columns, falling back to the first
    full-width row.
    """
    rows, declared_names = _rows_by_separator(text), {normalize_name(name) for name in columns}
    scores = {
        (separator, index): score
        for separator, sample in rows.items()
        for index, score in enumerate(_score_headers(sample[:_MAX_HEADER_ROWS], declared_names))
    }
    if not scores:
        raise csv.Error("it has no header")
    separator, header_index = max(scores, key=scores.__getitem__)
    if not scores[separator, header_index][0]:
        header_index = _header_above(rows[separator], header_index)
    (header_lines, names), data_rows = (
        rows[separator][header_index],
        rows[separator][header_index + 1 :],
    )
    cells = [row for _, row in data_rows]
    has_leading_spaces = all(
        cell.startswith(" ") for row in (names, *cells) for cell in row[1:] if cell
    )
    header = tuple(name.strip() for name in names)
    full_names = _name_columns(header, cells[:_MAX_HEADER_ROWS], columns)
    decimal_mark = decimal or detect_decimal(full_names, cells, columns, separator)
    return TextLayout(
        separator,
        header,
        full_names,
        header_lines,
        spaced=has_leading_spaces and len(names) > 1,
        has_blank=_BLANK_LINE.search(text) is not None,
        escaped=re.search(rf'\\"(?=[^"{separator}\r\n])', text) is not None,
        decimal=decimal_mark,
    )


def _header_above(rows: Sequence[NumberedRow], index: int) -> int:
    """Moves up from a row of data, which has more cells than a header with unnamed columns."""
    shape, *shapes_below = ([*map(_shape, cells)] for _, cells in rows[index : index + 4])
    if any(shape) and shape in shapes_below:
        for above in reversed(range(index)):
            if not any(map(_shape, cells := rows[above][1])):
                names = [*itertools.dropwhile(operator.not_, cells)]
                has_names = any(cells[1:]) and sum(map(bool, names)) >= len(names) / 2
                return above if has_names and len(cells) == len(shape) else index
    return index


def _shape(cell: str) -> str:
    """Returns the form of a number or time, such as 0.0 or 0-0-0, or "" for other text."""
    return re.sub(r"\d+", "0", cell.lstrip("-")) if re.match(r"-?\d", cell) else ""


def _name_columns(
    header: Sequence[str], rows: Sequence[Sequence[str]], declared: Collection[str]
) -> tuple[str, ...]:
    filled_rows = [row for row in rows if any(row)]
    # A sheet's table need not start in column A.
    start = min((row.index(next(filter(None, row))) for row in filled_rows), default=0)

    def has_data(position: int) -> bool:
        cells = [row[position].strip() for row in filled_rows if position < len(row)]
        is_filled = sum(map(bool, cells)) > len(filled_rows) / 2  # unlike notes beside a table
        return is_filled and holds_data(cells, may_number_rows=position == start)

    return name_columns(header, declared, has_data)


def detect_decimal(
    names: Sequence[str],
    rows: Sequence[Sequence[str]],
    columns: Mapping[str, DType],
    separator: str,
) -> str | None:
    """Infers the decimal separator from sample rows, or returns UNCLEAR if it is ambiguous.

    Untyped columns are only considered if no column is declared as float.
    """
    types = {normalize_name(name): dtype for name, dtype in columns.items()}
    dtypes = [types.get(normalize_name(name)) for name in names]
    relevant_types = ("float",) if "float" in dtypes else (None,)
    numbers: list[str] = []
    integers: list[str] = []
    for dtype, cells in zip(dtypes, itertools.zip_longest(*rows, fillvalue=""), strict=False):
        if dtype == "int":
            integers += cells
        elif dtype in relevant_types:
            numbers += cells
    return infer_decimal_separator([*numbers, *integers], integers) or (
        None if separator == "," else AMBIGUOUS_MARKER
    )


@lru_cache(maxsize=1)  # a file is opened again once its columns' types are known
def _rows_by_separator(text: str) -> Mapping[str, Sequence[NumberedRow]]:
    """Parses a sample with each separator that it may have."""
    sep_line = _SEPARATOR_LINE.match(text)
    # All separators that do not occur give the same single column, so one stands for them.
    absent = [separator for separator in _SEPARATORS if separator not in text]
    separators = sep_line[1] if sep_line else [s for s in _SEPARATORS if s not in absent[1:]]
    return {s: _pad_header([*_parse_rows(text, s, bool(sep_line))]) for s in separators}


def _parse_rows(text: str, separator: str, has_sep_line: bool) -> Iterator[NumberedRow]:
    reader = csv.reader(io.StringIO(text, newline=""), delimiter=separator)
    with suppress(csv.Error):  # very long fields
        for cells in itertools.islice(reader, int(has_sep_line), _SAMPLE_ROWS):
            yield reader.line_num, cells


def _pad_header(rows: Sequence[NumberedRow]) -> Sequence[NumberedRow]:
    """Pads the header with an empty field if the data rows have a trailing separator."""
    widths = Counter(len(cells) for _, cells in rows)
    width = max(widths, key=widths.__getitem__, default=0)
    if width < 2 or any(cells[-1] for _, cells in rows if len(cells) == width):
        return rows
    return [(n, [*cells, ""] if len(cells) == width - 1 else cells) for n, cells in rows]


def _score_headers(rows: Sequence[NumberedRow], columns: Set[str]) -> Iterator[tuple[int, ...]]:
    """Scores each row as a header: by declared columns, rows of equal width, and names."""
    widths = Counter(len(cells) for _, cells in rows)
    for index, (_, cells) in enumerate(rows):
        match_count = len(columns & {normalize_name(cell) for cell in cells}) if columns else 0
        same_width_count = widths[len(cells)] if len(cells) > 1 else 0
        # pandas and R do not name the column of row numbers.
        names = sum(bool(cell.strip()) for cell in cells[1:])
        yield match_count, same_width_count, names, -index
