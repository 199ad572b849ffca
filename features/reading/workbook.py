"""Reads sheets of Excel and OpenDocument workbooks, with the text that a CSV export would have."""

from __future__ import annotations

import csv
import io
import itertools
from collections.abc import Iterator, Mapping, Sequence, Set
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from datetime import date, datetime
from typing import Any

import pyarrow as pa
from python_calamine import CalamineError, CalamineWorkbook

from tondo.features.errors import BadInput
from tondo.features.reading.files import DataFile
from tondo.features.reading.format import Format
from tondo.features.reading.layout import LaidOut, layout_of
from tondo.features.reading.names import plain
from tondo.features.reading.piece import Piece
from tondo.features.reading.workbook_dates import swapped_date_remarks
from tondo.features.reading.workbook_xml import Masks, lost_cells, masks_of, shown
from tondo.features.values.dtypes import DType
from tondo.features.values.naming import did_you_mean

_SAMPLE_ROWS = 1_000


@dataclass(frozen=True, slots=True)
class SheetRows(LaidOut):
    """A sheet of a workbook. ``masks`` are those of cells in columns that hold no quantities."""

    sheet: str = field(kw_only=True)
    masks: Masks = field(kw_only=True)

    @classmethod
    def open(cls, file: DataFile, format: Format, columns: Mapping[str, DType]) -> SheetRows:
        """Finds the sheet and its header. Raises BadInput if it is unclear which sheet to read."""
        sheet, sign = _sheet(file, format.sheet), format.decimal or "."
        text = io.StringIO(newline="")
        for row in itertools.islice(_texts(file, sheet, sign, {}), _SAMPLE_ROWS):
            # One line for each row, so that the number of the header's line is that of its row.
            csv.writer(text).writerow(" ".join(cell.splitlines()) for cell in row)
        layout = layout_of(text.getvalue(), columns, sign)
        types = {plain(name): dtype for name, dtype in columns.items()}
        texts = {i for i, name in enumerate(layout.names) if types.get(plain(name), "str") == "str"}
        masks = {
            row: {column: mask for column, mask in cells.items() if column in texts}
            for row, cells in masks_of(file.path, sheet).items()
        }
        return cls(file, layout.names, layout.names, layout=layout, sheet=sheet, masks=masks)

    def pieces(self, names: Sequence[str], groups: Sequence[int] | None = None) -> Iterator[Piece]:
        """Reads all rows at once: a sheet has at most a million."""
        every = _texts(self.file, self.sheet, self.layout.decimal or ".", self.masks)
        rows = list(itertools.islice(every, self.layout.lines, None))
        places = range(len(self.names))
        columns = [
            pa.array([row[p] or None if p < len(row) else None for row in rows], pa.string())
            for p in places
        ]
        piece = self.piece(names, columns)
        read = {self.names.index(name) for name in names}
        remarks = [*self._check_lost_cells(read), *self._merged_cell_remarks(read)]
        for place in sorted(read):
            remarks += swapped_date_remarks(self.file.name, self.names[place], columns[place])
        yield replace(piece, remarks=(*piece.remarks, *remarks))

    def _check_lost_cells(self, columns: Set[int]) -> list[str]:
        """A remark on errors in these columns. Raises BadInput for a formula without a result."""
        cells = lost_cells(self.file.path, self.sheet) if columns else []
        cells = [cell for cell in cells if cell.row >= self.layout.lines and cell.column in columns]
        for cell in cells:
            if cell.error is None:
                raise BadInput(
                    f"{self.file.name}, cell {cell.name}: the formula has never been calculated",
                    "Open the file in a spreadsheet program, recalculate it and save it; or write "
                    "values instead of formulas.",
                )
        if not cells:
            return []
        count = "1 cell has an error" if len(cells) == 1 else f"{len(cells):,} cells have errors"
        return [f"{self.file.name}: {count}, read as null: {cells[0].error} in {cells[0].name}"]

    def _merged_cell_remarks(self, columns: Set[int]) -> Iterator[str]:
        """A remark for each of these columns in which a merged cell spans several rows."""
        with _opened(self.file) as book:
            ranges = book.get_sheet_by_name(self.sheet).merged_cell_ranges or ()
        merged = {
            column
            for (top, column), (bottom, _) in ranges
            if bottom > top >= self.layout.lines and column in columns
        }
        for column in sorted(merged):
            yield (
                f"{self.file.name}: {self.names[column]} has merged cells, whose value is only in "
                "their first row; it is null in the others. Unmerge them and fill in each row"
            )


def _sheet(file: DataFile, named: str | None) -> str:
    """The named sheet, or the only one with rows."""
    with _opened(file) as book:
        names: list[str] = list(book.sheet_names)
        if named in names:
            return str(named)
        if named is not None:
            hint = did_you_mean(named, names, "sheets")
            raise BadInput(f"{file.name} has no sheet {named!r}", hint)
        filled = [name for name in names if book.get_sheet_by_name(name).height]
    if len(filled) != 1:
        listed = ", ".join(filled) or "none"
        raise BadInput(
            f"{file.name} has {len(filled)} sheets with rows: {listed}",
            f"Name one with --sheet {filled[0]!r}." if filled else "",
        )
    return filled[0]


def _texts(file: DataFile, sheet: str, sign: str, masks: Masks) -> Iterator[list[str]]:
    """The rows of a sheet as text, padded to the width of the sheet."""
    with _opened(file) as book:
        rows = book.get_sheet_by_name(sheet).to_python(skip_empty_area=False)
        for number, row in enumerate(rows):
            texts = [_text(value, sign) for value in row]
            for column, mask in masks.get(number, {}).items():
                if texts[column].isdigit():
                    texts[column] = shown(texts[column], mask)
            yield texts


@contextmanager
def _opened(file: DataFile) -> Iterator[CalamineWorkbook]:
    try:
        with CalamineWorkbook.from_path(str(file.path)) as book:
            yield book
    except CalamineError as error:
        raise BadInput(f"{file.name} is not a workbook: {error}", "Save it again.") from None


def _text(value: Any, sign: str) -> str:
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, float):
        is_whole = value.is_integer() and abs(value) < 2**53
        return str(int(value)) if is_whole else str(value).replace(".", sign)
    return value.isoformat() if isinstance(value, (datetime, date)) else str(value)
