"""Reads Excel and OpenDocument sheets, formatting cells as a CSV export would."""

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
from tondo.features.findings import Finding
from tondo.features.reading.files import DataFile
from tondo.features.reading.format import Format
from tondo.features.reading.layout import TextTableReader, detect_layout
from tondo.features.reading.names import normalize_name
from tondo.features.reading.piece import FileBatch
from tondo.features.reading.workbook_dates import swapped_date_warnings
from tondo.features.reading.workbook_xml import (
    FormatMasks,
    apply_format_mask,
    find_unreadable_cells,
    read_format_masks,
)
from tondo.features.values.dtypes import DType
from tondo.features.values.naming import did_you_mean

_SAMPLE_ROWS = 1_000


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
        for row in itertools.islice(_read_rows(file, sheet, decimal, {}), _SAMPLE_ROWS):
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
        indices = range(len(self.names))
        columns = [
            pa.array([row[p] or None if p < len(row) else None for row in rows], pa.string())
            for p in indices
        ]
        batch = self.build_batch(names, columns)
        read_indices = {self.names.index(name) for name in names}
        remarks = [
            *self._check_unreadable_cells(read_indices),
            *self._merged_cell_warnings(read_indices),
        ]
        for index in sorted(read_indices):
            remarks += swapped_date_warnings(self.file.name, self.names[index], columns[index])
        yield replace(batch, remarks=(*batch.remarks, *remarks))

    def _check_unreadable_cells(self, columns: Set[int]) -> list[Finding]:
        """Returns a warning about error cells. Raises BadInput for an uncalculated formula."""
        cells = find_unreadable_cells(self.file.path, self.sheet) if columns else []
        cells = [cell for cell in cells if cell.row >= self.layout.lines and cell.column in columns]
        for cell in cells:
            if cell.error is None:
                raise BadInput(
                    f"{self.file.name}, cell {cell.name}: the formula has never been calculated",
                    "Open the file in a spreadsheet program, then recalculate and save it. "
                    "Alternatively, export values instead of formulas.",
                )
        if not cells:
            return []
        count = "1 cell has an error" if len(cells) == 1 else f"{len(cells):,} cells have errors"
        return [
            Finding(
                "damaged-cells",
                f"{self.file.name}: {count}, read as null: {cells[0].error} in {cells[0].name}",
                subject=self.file.name,
            )
        ]

    def _merged_cell_warnings(self, columns: Set[int]) -> Iterator[Finding]:
        """Yields a warning for each given column with a merged cell that spans several rows."""
        with _open_workbook(self.file) as book:
            ranges = book.get_sheet_by_name(self.sheet).merged_cell_ranges or ()
        merged_columns = {
            column
            for (top, column), (bottom, _) in ranges
            if bottom > top >= self.layout.lines and column in columns
        }
        for column in sorted(merged_columns):
            yield Finding(
                "damaged-cells",
                f"{self.file.name}: column {self.names[column]} has merged cells, so all but "
                "their first row are read as null",
                "Unmerge the cells and fill in each row",
                subject=self.file.name,
            )


def _select_sheet(file: DataFile, sheet_name: str | None) -> str:
    """Returns the name of the sheet to read, defaulting to the only non-empty sheet."""
    with _open_workbook(file) as book:
        names: list[str] = list(book.sheet_names)
        if sheet_name in names:
            return str(sheet_name)
        if sheet_name is not None:
            hint = did_you_mean(sheet_name, names, "sheets")
            raise BadInput(f"{file.name} has no sheet {sheet_name!r}", hint)
        non_empty_sheets = [name for name in names if book.get_sheet_by_name(name).height]
    if len(non_empty_sheets) != 1:
        sheet_list = ", ".join(non_empty_sheets) or "none"
        raise BadInput(
            f"{file.name} has {len(non_empty_sheets)} non-empty sheets: {sheet_list}",
            f"Choose one with --sheet {non_empty_sheets[0]!r}." if non_empty_sheets else "",
        )
    return non_empty_sheets[0]


def _read_rows(file: DataFile, sheet: str, decimal: str, masks: FormatMasks) -> Iterator[list[str]]:
    """Yields a sheet's rows as equal-length lists of strings."""
    with _open_workbook(file) as book:
        rows = book.get_sheet_by_name(sheet).to_python(skip_empty_area=False)
        for row_index, row in enumerate(rows):
            cells = [_format_cell(value, decimal) for value in row]
            for column, mask in masks.get(row_index, {}).items():
                if cells[column].isdigit():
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
