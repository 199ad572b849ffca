"""Writes one small sheet in any workbook format. Cells are text, floats or formulas with errors."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from struct import pack
from typing import Any
from zipfile import ZipFile

from tests.support.features.workbooks import Formula, write_workbook

Rows = Sequence[Sequence[Any]]
_CODES = {"#DIV/0!": 7, "#N/A": 42}
_FREE, _END = 0xFFFFFFFF, 0xFFFFFFFE


def write_sheet(path: Path, rows: Rows) -> Path:
    """A workbook in the format of the path's suffix."""
    if path.suffix == ".xlsx":
        return write_workbook(path, {"A": rows})
    if path.suffix == ".xls":
        path.write_bytes(_compound_file(_xls(rows)))
        return path
    with ZipFile(path, "w") as file:
        for name, content in (_ods if path.suffix == ".ods" else _xlsb)(rows).items():
            file.writestr(name, content)
    return path


def _ods(rows: Rows) -> dict[str, Any]:
    def cell(value: Any) -> str:
        if isinstance(value, Formula):
            result = f"<text:p>{value.result}</text:p>" if value.result else ""
            zero = ' office:value-type="float" office:value="0"' * bool(result)
            return f'<table:table-cell table:formula="of:=1/0"{zero}>{result}</table:table-cell>'
        kind, name = ("string", "string-value") if isinstance(value, str) else ("float", "value")
        return f'<table:table-cell office:value-type="{kind}" office:{name}="{value}"/>'

    namespaces = " ".join(
        f'xmlns:{name}="urn:oasis:names:tc:opendocument:xmlns:{name}:1.0"'
        for name in ("office", "table", "text")
    )
    lines = "".join(f"<table:table-row>{''.join(map(cell, row))}</table:table-row>" for row in rows)
    return {
        "mimetype": "application/vnd.oasis.opendocument.spreadsheet",
        "META-INF/manifest.xml": "<manifest/>",
        "content.xml": f"<office:document-content {namespaces}><office:body><office:spreadsheet>"
        f'<table:table table:name="A">{lines}</table:table></office:spreadsheet></office:body>'
        "</office:document-content>",
    }


def _xlsb(rows: Rows) -> dict[str, Any]:
    def record(kind: int, body: bytes = b"") -> bytes:
        return (
            bytes([kind] if kind < 128 else [kind & 127 | 128, kind >> 7])
            + pack("B", len(body))
            + body
        )

    def text(value: str) -> bytes:
        return pack("<I", len(value)) + value.encode("utf-16-le")

    sheet = record(129) + record(148, pack("<4I", 0, len(rows), 0, 9)) + record(145)
    for number, row in enumerate(rows):
        sheet += record(0, pack("<I13x", number))
        for column, value in enumerate(row):
            start = pack("<I4x", column)
            if isinstance(value, Formula):
                sheet += record(11, start + pack("<B10x", _CODES[value.result]))
            elif isinstance(value, str):
                sheet += record(6, start + text(value))
            else:
                sheet += record(5, start + pack("<d", value))
    entry = record(156, pack("<II", 0, 1) + text("r1") + text("A"))
    links = '<Relationships xmlns="http://schemas.openxmlformats.org/package/2006/relationships">'
    return {
        "xl/workbook.bin": record(131) + entry + record(144) + record(132),
        "xl/_rels/workbook.bin.rels": f'{links}<Relationship Id="r1" '
        'Target="worksheets/sheet1.bin"/></Relationships>',
        "xl/worksheets/sheet1.bin": sheet + record(146) + record(130),
    }


def _xls(rows: Rows) -> bytes:
    def record(kind: int, body: bytes = b"") -> bytes:
        return pack("<HH", kind, len(body)) + body

    sheet = record(0x809, pack("<HH12x", 0x600, 0x10))
    for number, row in enumerate(rows):
        for column, value in enumerate(row):
            start = pack("<HH2x", number, column)
            if isinstance(value, Formula):
                result = pack("<BxB3xH6xHBH", 2, _CODES[value.result], 0xFFFF, 3, 0x1E, 1)
                sheet += record(0x06, start + result)
            elif isinstance(value, str):
                sheet += record(0x204, start + pack("<HB", len(value), 0) + value.encode())
            else:
                sheet += record(0x203, start + pack("<d", value))
    entry = record(0x85, pack("<I2xBB", 37, 1, 0) + b"A")  # the sheet starts at byte 37
    return record(0x809, pack("<HH12x", 0x600, 5)) + entry + record(0x0A) + sheet + record(0x0A)


def _compound_file(stream: bytes) -> bytes:
    """Sector 0 is the allocation table, 1 the directory, and the next eight are the stream."""

    def entry(name: str, kind: int, child: int, start: int, size: int) -> bytes:
        fields = name.encode("utf-16-le"), 2 * len(name) + 2, kind, _FREE, _FREE, child, start, size
        return pack("<64sHBx3I36xII4x", *fields)

    header = bytes.fromhex("d0cf11e0a1b11ae1") + pack("<16x5H10x", 0x3E, 3, 0xFFFE, 9, 6)
    header += pack("<II4x6I", 1, 1, 4096, _END, 0, _END, 0, 0)
    table = pack("<10I", 0xFFFFFFFD, _END, *range(3, 10), _END)
    directory = entry("Root Entry", 5, 1, _END, 0) + entry("Workbook", 2, _FREE, 2, 4096)
    parts = header.ljust(512, b"\xff"), table.ljust(512, b"\xff"), directory.ljust(512, b"\0")
    return b"".join(parts) + stream.ljust(4096, b"\0")
