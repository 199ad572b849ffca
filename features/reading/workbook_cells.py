"""Finds the cells that calamine reads as empty although they are not, in every workbook format.

These are errors, formulas that were never calculated, and the rest of a merged cell. Record numbers
and offsets are those of the specifications MS-XLS, MS-XLSB and MS-CFB.
"""

from __future__ import annotations

import re
import struct
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple
from xml.etree import ElementTree
from zipfile import ZipFile

from tondo.features.reading.workbook_xml import (
    CORRUPTION_ERRORS,
    UnreadableCell,
    find_unreadable_cells,
    part_path,
)

_ERRORS = {0: "#NULL!", 7: "#DIV/0!", 15: "#VALUE!", 23: "#REF!", 29: "#NAME?", 36: "#NUM!"}
_ERRORS |= {42: "#N/A"}
_ERROR_TEXT = re.compile(r"#[A-Z/0]+[!?]|#N/A|Err:\d+")
_TABLE = "{urn:oasis:names:tc:opendocument:xmlns:table:1.0}"
_VALUE_TYPE = "{urn:oasis:names:tc:opendocument:xmlns:office:1.0}value-type"
_LIBREOFFICE_TYPE = (
    "{urn:org:documentfoundation:names:experimental:calc:xmlns:calcext:1.0}value-type"
)
_XLSB_ROW, _XLSB_ERRORS, _XLSB_SHEET, _XLSB_MERGE = 0, (3, 11), 156, 176
_XLS_FORMULA, _XLS_END, _XLS_SHEET, _XLS_BOOL_OR_ERROR = 0x06, 0x0A, 0x85, 0x205
_LAST_SECTOR, _MINI_SECTOR_BYTES, _MIN_STREAM_BYTES = 0xFFFFFFFA, 64, 4096


class MergedCell(NamedTuple):
    """A cell that spans the zero-based rows from ``top`` to ``bottom``, inclusive."""

    top: int
    bottom: int
    column: int


HiddenCells = Iterator[UnreadableCell | MergedCell]


def find_hidden_cells(path: Path, sheets: Sequence[str], sheet: str) -> HiddenCells:
    """Yields a sheet's hidden cells, except the merged ones that calamine reports itself."""
    try:
        match path.suffix.lower():
            case ".ods":
                yield from _scan_ods(path, sheet)
            case ".xlsb":
                yield from _scan_xlsb(path, sheets.index(sheet))
            case ".xls":
                yield from _scan_xls(path, sheets.index(sheet))
            case _:
                yield from find_unreadable_cells(path, sheet)
    except (*CORRUPTION_ERRORS, IndexError, struct.error):
        return


def _scan_ods(path: Path, sheet: str) -> HiddenCells:
    row, is_in_sheet = 0, False
    with ZipFile(path) as book, book.open("content.xml") as content:
        for event, element in ElementTree.iterparse(content, ("start", "end")):
            if element.tag == f"{_TABLE}table":
                is_in_sheet = element.get(f"{_TABLE}name") == sheet
            elif element.tag == f"{_TABLE}table-row" and event == "end":
                if is_in_sheet:
                    yield from _scan_ods_row(element, row)
                    row += int(element.get(f"{_TABLE}number-rows-repeated", 1))
                element.clear()


def _scan_ods_row(cells: ElementTree.Element, row: int) -> HiddenCells:
    column = 0
    for cell in cells:
        if f"{_TABLE}formula" in cell.attrib:
            text = "".join(cell[-1].itertext()) if len(cell) else ""
            if cell.get(_LIBREOFFICE_TYPE) == "error" or _ERROR_TEXT.fullmatch(text):
                yield UnreadableCell(row, column, text)
            elif _VALUE_TYPE not in cell.attrib and not len(cell):
                yield UnreadableCell(row, column, None)
        if (height := int(cell.get(f"{_TABLE}number-rows-spanned", 1))) > 1:
            yield MergedCell(row, row + height - 1, column)
        column += int(cell.get(f"{_TABLE}number-columns-repeated", 1))


def _scan_xlsb(path: Path, index: int) -> HiddenCells:
    with ZipFile(path) as book:
        records = _xlsb_records(book.read("xl/workbook.bin"))
        entry = [body for kind, body in records if kind == _XLSB_SHEET][index]
        (length,) = struct.unpack_from("<I", entry, 8)
        relationship = entry[12 : 12 + 2 * length].decode("utf-16-le")
        content = book.read(part_path(book, "workbook.bin", relationship))
    row = 0
    for kind, body in _xlsb_records(content):
        if kind == _XLSB_ROW:
            (row,) = struct.unpack_from("<I", body)
        elif kind in _XLSB_ERRORS:
            column, code = struct.unpack_from("<I4xB", body)
            yield UnreadableCell(row, column, _ERRORS.get(code, "an error"))
        elif kind == _XLSB_MERGE:
            yield MergedCell(*struct.unpack_from("<III", body))


def _xlsb_records(data: bytes) -> Iterator[tuple[int, bytes]]:
    position = 0

    def read_number() -> int:
        nonlocal position
        number = 0
        for shift in (0, 7, 14, 21):
            position += 1
            number |= (data[position - 1] & 127) << shift
            if data[position - 1] < 128:
                break
        return number

    while position < len(data):
        kind, size = read_number(), read_number()
        yield kind, data[position : position + size]
        position += size


def _scan_xls(path: Path, index: int) -> HiddenCells:
    data = _workbook_stream(path.read_bytes())
    entry = [body for kind, body in _xls_records(data, 0) if kind == _XLS_SHEET][index]
    for kind, body in _xls_records(data, *struct.unpack_from("<I", entry)):
        if kind == _XLS_BOOL_OR_ERROR and body[7]:
            code = body[6]
        elif kind == _XLS_FORMULA and body[6] == 2 and body[12:14] == b"\xff\xff":
            code = body[8]
        else:
            continue
        row, column = struct.unpack_from("<HH", body)
        yield UnreadableCell(row, column, _ERRORS.get(code, "an error"))


def _xls_records(data: bytes, position: int) -> Iterator[tuple[int, bytes]]:
    kind = None
    while kind != _XLS_END:
        kind, size = struct.unpack_from("<HH", data, position)
        position += 4 + size
        yield kind, data[position - size : position]


def _workbook_stream(file: bytes) -> bytes:
    """Extracts the records from the small file system that an .xls file is."""
    shift, directory, mini_table, more, more_count = struct.unpack_from("<30xH16xI8xI4xII", file)
    size = 1 << min(shift, 12)
    sectors = [file[start : start + size] for start in range(size, len(file), size)]
    table_sectors = _numbers(file[76:512])
    for _ in range(min(more_count, len(sectors))):
        *listed, more = _numbers(sectors[more])
        table_sectors += listed
    used_sectors = dict.fromkeys(n for n in table_sectors if n < len(sectors))
    table = _numbers(b"".join(sectors[n] for n in used_sectors))
    entries = [*struct.iter_unpack("<64s52xII4x", _chain(sectors, table, directory))]
    names = [each[0].decode("utf-16-le", "replace").partition("\0")[0].title() for each in entries]
    _, start, length = entries[names.index("Workbook" if "Workbook" in names else "Book")]
    if length < _MIN_STREAM_BYTES:
        data = _chain(sectors, table, entries[0][1])
        table = _numbers(_chain(sectors, table, mini_table))
        starts = range(0, len(data), _MINI_SECTOR_BYTES)
        sectors = [data[each : each + _MINI_SECTOR_BYTES] for each in starts]
    return _chain(sectors, table, start)


def _chain(sectors: Sequence[bytes], table: Sequence[int], number: int) -> bytes:
    parts: dict[int, bytes] = {}
    while number < _LAST_SECTOR and number not in parts:
        parts[number], number = sectors[number], table[number]
    return b"".join(parts.values())


def _numbers(data: bytes) -> list[int]:
    return [number for (number,) in struct.iter_unpack("<I", data)]
