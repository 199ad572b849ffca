"""Reads Excel and OpenDocument sheets, formatting cells as a CSV export would."""

from __future__ import annotations

import csv
import io
import itertools
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence, Set
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from datetime import date, datetime
from typing import Any

import pyarrow as pa
from python_calamine import CalamineError, CalamineWorkbook, MergedCellsNotSupported

from tondo.features.errors import BadInput
from tondo.features.findings import Finding
from tondo.features.reading.files import DataFile
from tondo.features.reading.format import Format
from tondo.features.reading.layout import TextTableReader, detect_layout
from tondo.features.reading.limits import list_some
from tondo.features.reading.names import normalize_name
from tondo.features.reading.piece import FileBatch
from tondo.features.reading.workbook_cells import MergedCell, find_hidden_cells
from tondo.features.reading.workbook_dates import swapped_date_warnings
from tondo.features.reading.workbook_sizes import count_cells
from tondo.features.reading.workbook_xml import (
    FormatMasks,
    UnreadableCell,
    apply_format_mask,
    read_format_masks,
)
from tondo.features.values.dtypes import DType
from tondo.features.values.naming import did_you_mean

_SAMPLE_ROWS = 1_000
_NOT_AVAILABLE = ("#N/A", "#NV")
_NUMBER_PATTERN = re.compile(r"-?\d+(?:[.,]\d+)?(?:e[-+]\d+)?")


@dataclass(frozen=True, slots=True)
class SheetRows(TextTableReader):
    """A workbook sheet. ``masks`` holds the number formats of cells in string columns."""

    sheet: str = field(kw_only=True)
    masks: FormatMasks = field(kw_only=True)

    @classmethod
    def open(cls, file: DataFile, format: Format, columns: Mapping[str, DType]) -> SheetRows:
        """Finds the sheet and its header. Raises BadInput if it is unclear which sheet to read."""
        sheet, decimal = _select_sheet(file, format.sheet), format.decimal or "."
        text = io.StringIO(newline="")
        for row in _read_rows(file, sheet, decimal, {}, _SAMPLE_ROWS):
            # One line for each row, so that the number of the header's line is that of its row.
            csv.writer(text).writerow(" ".join(cell.splitlines()) for cell in row)
        layout = detect_layout(text.getvalue(), columns, decimal)
        types = {normalize_name(name): dtype for name, dtype in columns.items()}
        string_columns = {
            i
            for i, name in enumerate(layout.names)
            if types.get(normalize_name(name), "str") == "str"
        }
        masks = {
            row: {column: mask for column, mask in cells.items() if column in string_columns}
            for row, cells in read_format_masks(file.path, sheet).items()
        }
        return cls(file, layout.names, layout.names, layout=layout, sheet=sheet, masks=masks)

    def read_batches(
        self, names: Sequence[str], groups: Sequence[int] | None = None
    ) -> Iterator[FileBatch]:
        """Yields the whole sheet as one batch, since sheets have at most about a million rows."""
        all_rows = _read_rows(self.file, self.sheet, self.layout.decimal or ".", self.masks)
        rows = list(itertools.islice(all_rows, self.layout.lines, None))
        read_indices = {self.names.index(name) for name in names}
        hidden_cells = self._find_hidden_cells() if names else []
        remarks = [
            *self._clear_errors(rows, hidden_cells, read_indices),
            *self._fill_merged_cells(rows, hidden_cells, read_indices),
        ]
        columns = [
            pa.array([row[p] or None if p < len(row) else None for row in rows], pa.string())
            for p in range(len(self.names))
        ]
        batch = self.build_batch(names, columns)
        for index in sorted(read_indices):
            remarks += swapped_date_warnings(self.file.name, self.names[index], columns[index])
        yield replace(batch, remarks=(*batch.remarks, *remarks))

    def _find_hidden_cells(self) -> list[UnreadableCell | MergedCell]:
        with _open_workbook(self.file) as book:
            sheets = book.sheet_names
            ranges: Iterable[tuple[tuple[int, int], tuple[int, int]]] = ()
            with suppress(MergedCellsNotSupported):
                sheet = book.get_sheet_by_name(self.sheet, load_merged_cells=True)
                ranges = sheet.merged_cell_ranges or ()
        merged_cells = (MergedCell(top, bottom, column) for (top, column), (bottom, _) in ranges)
        return [*merged_cells, *find_hidden_cells(self.file.path, sheets, self.sheet)]

    def _clear_errors(
        self, rows: list[list[str]], hidden_cells: Sequence[object], columns: Set[int]
    ) -> Iterator[Finding]:
        """Empties and reports the error cells. Raises BadInput for an uncalculated formula."""
        cells = [cell for cell in hidden_cells if isinstance(cell, UnreadableCell)]
        cells = [cell for cell in cells if cell.row >= self.layout.lines and cell.column in columns]
        for cell in cells:
            if cell.error is None:
                raise BadInput(
                    f"{self.file.name}, cell {cell.name}: the formula has never been calculated",
                    "Open the file in a spreadsheet program, then recalculate and save it. "
                    "Alternatively, export values instead of formulas.",
                )
            with suppress(IndexError):
                rows[cell.row - self.layout.lines][cell.column] = ""
        # #N/A says that a value is missing. Other errors hide a value that should be there.
        failed_cells = [cell for cell in cells if cell.error not in _NOT_AVAILABLE]
        if cells := failed_cells or cells:
            count = (
                "1 cell has an error" if len(cells) == 1 else f"{len(cells):,} cells have errors"
            )
            yield Finding(
                "damaged-cells",
                f"{self.file.name}: {count}, read as null: {cells[0].error:.20} in {cells[0].name}",
                "Correct the formulas, or clear the cells." if failed_cells else "",
                subject=self.file.name,
                severity="error" if failed_cells else "warning",
            )

    def _fill_merged_cells(
        self, rows: list[list[str]], hidden_cells: Sequence[object], columns: Set[int]
    ) -> Iterator[Finding]:
        """Repeats merged text and dates in each row. A number may be meant once or for each."""
        number_columns = set()
        for top, bottom, column in (c for c in hidden_cells if isinstance(c, MergedCell)):
            if top < self.layout.lines or column not in columns:
                continue
            spanned_rows = rows[top - self.layout.lines : bottom - self.layout.lines + 1]
            for row in filter(any, spanned_rows[1:]):
                if _NUMBER_PATTERN.fullmatch(text := spanned_rows[0][column]):
                    number_columns.add(column)
                else:
                    row[column] = row[column] or text
        for column in sorted(number_columns):
            yield Finding(
                "damaged-cells",
                f"{self.file.name}: column {self.names[column]:.200} has merged cells with "
                "numbers, so all but their first row are read as null",
                "Unmerge the cells and fill in each row.",
                subject=self.file.name,
                severity="error",
            )


def _select_sheet(file: DataFile, sheet_name: str | None) -> str:
    """Returns the name of the sheet to read, defaulting to the only non-empty sheet."""
    cell_counts = count_cells(file.path, sheet_name)
    if sheet_name is not None:
        if sheet_name not in cell_counts:
            hint = did_you_mean(sheet_name, cell_counts, "sheets")
            raise BadInput(f"{file.name} has no sheet {sheet_name!r}", hint)
        return sheet_name
    non_empty_sheets = [name for name, count in cell_counts.items() if count]
    if len(non_empty_sheets) != 1:
        sheet_list = list_some(non_empty_sheets) or "none"
        raise BadInput(
            f"{file.name} has {len(non_empty_sheets)} non-empty sheets: {sheet_list}",
            f"Choose one with --sheet {non_empty_sheets[0]!r}." if non_empty_sheets else "",
        )
    return non_empty_sheets[0]


def _read_rows(
    file: DataFile, sheet: str, decimal: str, masks: FormatMasks, limit: int | None = None
) -> Iterator[list[str]]:
    """Yields a sheet's rows as equal-length lists of strings."""
    with _open_workbook(file) as book:
        cells_of_sheet = book.get_sheet_by_name(sheet, load_merged_cells=False)
        rows = cells_of_sheet.to_python(skip_empty_area=False, nrows=limit)
        for row_index, row in enumerate(rows):
            cells = [_format_cell(value, decimal) for value in row]
            for column, mask in masks.get(row_index, {}).items():
                if column < len(cells) and cells[column].isdigit():
                    cells[column] = apply_format_mask(cells[column], mask)
            yield cells


@contextmanager
def _open_workbook(file: DataFile) -> Iterator[CalamineWorkbook]:
    try:
        with CalamineWorkbook.from_path(str(file.path)) as book:
            yield book
    except CalamineError as error:
        raise BadInput(
            f"{file.name} is not a valid workbook: {error}", "Re-export it as .xlsx."
        ) from None


def _format_cell(value: Any, decimal: str) -> str:
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, float):
        is_exact_integer = value.is_integer() and abs(value) < 2**53
        return str(int(value)) if is_exact_integer else str(value).replace(".", decimal)
    return value.isoformat() if isinstance(value, (datetime, date)) else str(value)
