"""Writes small workbooks for tests, with values as Excel stores them."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from typing import Any
from xml.sax.saxutils import escape
from zipfile import ZipFile

_MAIN = "http://schemas.openxmlformats.org/spreadsheetml/2006/main"
_LINKS = "http://schemas.openxmlformats.org/officeDocument/2006/relationships"
_PACKAGE = "http://schemas.openxmlformats.org/package/2006"
CODES = ("00000", '"C-"0000', r"000\-00\-0000", "#,##0")
"""Formats for numbers; a cell with one of them is a number and the format."""
_FORMATS = "".join(
    f'<numFmt numFmtId="{164 + n}" formatCode="{escape(code, {chr(34): "&quot;"})}"/>'
    for n, code in enumerate(CODES)
)
_STYLES = (
    f'<styleSheet xmlns="{_MAIN}"><numFmts>{_FORMATS}</numFmts><fonts><font/></fonts><fills>'
    "<fill/></fills><borders><border/>"
    '</borders><cellStyleXfs><xf/></cellStyleXfs><cellXfs><xf numFmtId="0"/><xf numFmtId="22" '
    'applyNumberFormat="1"/>'
    + "".join(f'<xf numFmtId="{164 + n}"/>' for n in range(len(CODES)))
    + "</cellXfs></styleSheet>"
)


@dataclass(frozen=True)
class Formula:
    """A cell with a formula, its stored result, and the result's type."""

    result: str
    kind: str = "n"


def write_workbook(
    path: Path,
    sheets: Mapping[str, Sequence[Sequence[Any]]],
    *,
    merged: str = "",
    is_calculated: bool = True,
) -> Path:
    """A workbook with these sheets of rows; ``merged`` is a range such as A2:A3."""
    settings = "" if is_calculated else '<calcPr fullCalcOnLoad="1"/>'
    numbers = range(1, len(sheets) + 1)
    listed = "".join(
        f'<sheet name="{escape(name)}" sheetId="{n}" r:id="rId{n}"/>'
        for n, name in zip(numbers, sheets, strict=True)
    )
    links = "".join(
        f'<Relationship Id="rId{n}" Type="{_LINKS}/worksheet" Target="worksheets/sheet{n}.xml"/>'
        for n in numbers
    )
    styles = f'<Relationship Id="rId0" Type="{_LINKS}/styles" Target="styles.xml"/>'
    book = f'<Relationship Id="rId1" Type="{_LINKS}/officeDocument" Target="xl/workbook.xml"/>'
    package = f'<Relationships xmlns="{_PACKAGE}/relationships">'
    with ZipFile(path, "w") as file:
        file.writestr("[Content_Types].xml", f'<Types xmlns="{_PACKAGE}/content-types"/>')
        file.writestr("_rels/.rels", f"{package}{book}</Relationships>")
        file.writestr("xl/_rels/workbook.xml.rels", f"{package}{links}{styles}</Relationships>")
        file.writestr(
            "xl/workbook.xml",
            f'<workbook xmlns="{_MAIN}" xmlns:r="{_LINKS}"><sheets>{listed}</sheets>'
            f"{settings}</workbook>",
        )
        file.writestr("xl/styles.xml", _STYLES)
        for n, rows in zip(numbers, sheets.values(), strict=True):
            file.writestr(f"xl/worksheets/sheet{n}.xml", _sheet(rows, merged))
    return path


def _sheet(rows: Sequence[Sequence[Any]], merged: str) -> str:
    lines = [
        f'<row r="{r}">{"".join(_cell(f"{chr(65 + c)}{r}", v) for c, v in enumerate(row))}</row>'
        for r, row in enumerate(rows, 1)
    ]
    data = f"<sheetData>{''.join(lines)}</sheetData>"
    merges = f'<mergeCells><mergeCell ref="{merged}"/></mergeCells>' if merged else ""
    return f'<worksheet xmlns="{_MAIN}">{data}{merges}</worksheet>'


def _cell(place: str, value: Any) -> str:
    if value is None:
        return ""
    if isinstance(value, Formula):
        return f'<c r="{place}" t="{value.kind}"><f>1+2</f><v>{value.result}</v></c>'
    if isinstance(value, bool):
        return f'<c r="{place}" t="b"><v>{int(value)}</v></c>'
    if isinstance(value, datetime):
        days = (value.replace(tzinfo=None) - datetime(1899, 12, 30)).total_seconds() / 86_400  # noqa: DTZ001
        return f'<c r="{place}" s="1"><v>{days!r}</v></c>'
    if isinstance(value, tuple):
        return f'<c r="{place}" s="{2 + CODES.index(value[1])}"><v>{value[0]!r}</v></c>'
    if isinstance(value, (int, float)):
        return f'<c r="{place}"><v>{value!r}</v></c>'
    return f'<c r="{place}" t="inlineStr"><is><t xml:space="preserve">{escape(value)}</t></is></c>'
