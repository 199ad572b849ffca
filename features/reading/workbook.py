"""Reads sheets of Excel and OpenDocument workbooks, with the text that a CSV export would have."""

from __future__ import annotations

import csv
import io
import itertools
import re
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from datetime import date, datetime
from pathlib import Path
from typing import Any
from xml.etree import ElementTree
from zipfile import BadZipFile, ZipFile

import pyarrow as pa
from python_calamine import CalamineError, CalamineWorkbook

from tondo.features.dtypes import DType
from tondo.features.errors import BadInput
from tondo.features.naming import did_you_mean
from tondo.features.reading.files import DataFile
from tondo.features.reading.format import Format
from tondo.features.reading.layout import LaidOut, layout_of
from tondo.features.reading.names import plain
from tondo.features.reading.piece import Piece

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
        yield self.piece(
            names,
            [
                pa.array([row[p] or None if p < len(row) else None for row in rows], pa.string())
                for p in places
            ],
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


_MAIN = "{http://schemas.openxmlformats.org/spreadsheetml/2006/main}"
_LINK = "{http://schemas.openxmlformats.org/officeDocument/2006/relationships}id"
_TOKEN = re.compile(r'"[^"]*"|\\.|\[[^\]]*\]|[_*].|[-0/ ()+:]')
"""Quoted text, an escaped character, a colour, a width, a digit or a character as it is."""

Mask = tuple[str, int]
"""A text with a place for each digit, and their number."""
Masks = Mapping[int, Mapping[int, Mask]]


def masks_of(path: Path, sheet: str) -> Masks:
    """Finds numbers that are shown as codes: 42 as 00042, or as C-0042. By row and column from 0.

    Calamine, which reads all else, does not return formats. Older kinds of workbooks have none.
    """
    by_cell: dict[int, dict[int, Mask]] = defaultdict(dict)
    if path.suffix.lower() in (".xlsx", ".xlsm"):
        try:
            with ZipFile(path) as book:
                masks = _masks_by_style(book)
                for row, column, style in _styled(book, sheet) if masks else ():
                    if style in masks:
                        by_cell[row][column] = masks[style]
        except (BadZipFile, KeyError, ValueError, ElementTree.ParseError):
            return {}  # a part that Excel itself would repair
    return by_cell


def shown(digits: str, mask: Mask) -> str:
    """The text that Excel shows for a whole number."""
    template, places = mask
    digits = digits.zfill(places)
    first = len(digits) - places + 1
    return template.format(digits[:first], *digits[first:])


def _mask(code: str) -> Mask | None:
    """The mask of a format such as 00000 or "C-"0000, or None for that of a quantity."""
    positive = code.partition(";")[0]
    tokens = _TOKEN.findall(positive)
    places = tokens.count("0")
    if "".join(tokens) != positive or places < 2:
        return None
    return "".join("{}" if token == "0" else _literal(token) for token in tokens), places


def _literal(token: str) -> str:
    if token[0] in "[_*":
        return ""
    text = token[1:-1] if token[0] == '"' else token[-1]
    return text.replace("{", "{{").replace("}", "}}")


def _masks_by_style(book: ZipFile) -> Mapping[int, Mask]:
    styles = ElementTree.fromstring(book.read("xl/styles.xml"))
    codes = {
        each.get("numFmtId"): _mask(each.get("formatCode", ""))
        for each in styles.iterfind(f"{_MAIN}numFmts/{_MAIN}numFmt")
    }
    formats = enumerate(styles.iterfind(f"{_MAIN}cellXfs/{_MAIN}xf"))
    masks = ((number, codes.get(each.get("numFmtId"))) for number, each in formats)
    return {number: mask for number, mask in masks if mask}


def _styled(book: ZipFile, sheet: str) -> Iterator[tuple[int, int, int]]:
    """The row, column and style of each number."""
    with book.open(_part(book, sheet)) as part:
        for _, cell in ElementTree.iterparse(part):
            if cell.tag == f"{_MAIN}c" and cell.get("t", "n") == "n" and cell.get("s"):
                letters = cell.get("r", "").rstrip("0123456789")
                column = 0
                for letter in letters:
                    column = column * 26 + ord(letter) - 64
                yield int(cell.get("r", "")[len(letters) :]) - 1, column - 1, int(cell.get("s", ""))
            elif cell.tag == f"{_MAIN}row":
                cell.clear()


def _part(book: ZipFile, sheet: str) -> str:
    """The file of a sheet."""
    sheets = ElementTree.fromstring(book.read("xl/workbook.xml")).iter(f"{_MAIN}sheet")
    link = next((each.get(_LINK) for each in sheets if each.get("name") == sheet), None)
    links = ElementTree.fromstring(book.read("xl/_rels/workbook.xml.rels"))
    target = next((each.get("Target", "") for each in links if each.get("Id") == link), "")
    return target.lstrip("/") if target.startswith("/") else f"xl/{target}"
