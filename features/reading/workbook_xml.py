"""Reads cell details that calamine does not expose directly from an Excel file's XML.

These are number formats, error values and uncalculated formulas.
"""

from __future__ import annotations

import re
import zlib
from collections import defaultdict
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from xml.etree import ElementTree
from zipfile import BadZipFile, ZipFile

_XML_SUFFIXES = (".xlsx", ".xlsm")
CORRUPTION_ERRORS = (BadZipFile, LookupError, ValueError, ElementTree.ParseError, zlib.error)
"""Errors from parts that Excel itself would repair, and that calamine may not need."""
_FORMULA_OR_ERROR = re.compile(rb"""[<:]f[ >/]|t=["']e["']""")
_FORMAT_TOKEN_PATTERN = re.compile(r'"[^"]*"|\\.|\[[^\]]*\]|[_*].|[-0/ ()+:]')
"""A number format token: quoted text, an escape, a color, padding, a digit or a literal."""

FormatMask = tuple[str, int]
"""A format template with one placeholder per digit, and the number of placeholders."""
FormatMasks = Mapping[int, Mapping[int, FormatMask]]


def read_format_masks(path: Path, sheet: str) -> FormatMasks:
    """Finds cells formatted as codes (42 as 00042 or C-0042), by zero-based row and column.

    Calamine does not expose number formats. Only .xlsx and .xlsm files are checked.
    """
    masks_by_cell: dict[int, dict[int, FormatMask]] = defaultdict(dict)
    if path.suffix.lower() in _XML_SUFFIXES:
        try:
            with ZipFile(path) as book:
                masks = _masks_by_style(book)
                for row, column, style in _styled_numeric_cells(book, sheet) if masks else ():
                    if style in masks:
                        masks_by_cell[row][column] = masks[style]
        except CORRUPTION_ERRORS:
            return {}
    return masks_by_cell


def apply_format_mask(digits: str, mask: FormatMask) -> str:
    """Formats an integer as Excel displays it."""
    template, width = mask
    digits = digits.zfill(width)
    leading_length = len(digits) - width + 1
    return template.format(digits[:leading_length], *digits[leading_length:])


def _parse_mask(code: str) -> FormatMask | None:
    """Parses a code format such as 00000 or "C-"0000. Returns None for other number formats."""
    positive_section = code.partition(";")[0]
    tokens = _FORMAT_TOKEN_PATTERN.findall(positive_section)
    width = tokens.count("0")
    if "".join(tokens) != positive_section or width < 2:
        return None
    return "".join("{}" if token == "0" else _literal_text(token) for token in tokens), width


def _literal_text(token: str) -> str:
    if token[0] in "[_*":
        return ""
    text = token[1:-1] if token[0] == '"' else token[-1]
    return text.replace("{", "{{").replace("}", "}}")


def _masks_by_style(book: ZipFile) -> Mapping[int, FormatMask]:
    styles = ElementTree.fromstring(book.read("xl/styles.xml"))
    codes = {
        element.get("numFmtId"): _parse_mask(element.get("formatCode", ""))
        for element in styles.iterfind("{*}numFmts/{*}numFmt")
    }
    formats = enumerate(styles.iterfind("{*}cellXfs/{*}xf"))
    masks = ((style_index, codes.get(element.get("numFmtId"))) for style_index, element in formats)
    return {style_index: mask for style_index, mask in masks if mask}


def _styled_numeric_cells(book: ZipFile, sheet: str) -> Iterator[tuple[int, int, int]]:
    """Yields (row, column, style index) for each styled numeric cell."""
    for row, column, cell in _iter_cells(book, sheet):
        if cell.get("t", "n") == "n" and cell.get("s"):
            yield row, column, int(cell.get("s", ""))


def _iter_cells(book: ZipFile, sheet: str) -> Iterator[tuple[int, int, ElementTree.Element]]:
    """Yields each cell with its zero-based row and column, which a file need not spell out."""
    row = -1
    with book.open(_sheet_path(book, sheet)) as sheet_file:
        for _, element in ElementTree.iterparse(sheet_file):
            if element.tag.endswith("}row"):
                row, column = int(element.get("r", row + 2)) - 1, -1
                for cell in element:
                    column = _column_index(name) if (name := cell.get("r")) else column + 1
                    yield row, column, cell
                element.clear()


def _column_index(cell_name: str) -> int:
    number = 0
    for letter in cell_name.rstrip("0123456789")[:3].upper():
        number = number * 26 + ord(letter) - 64
    return number - 1


def _sheet_path(book: ZipFile, sheet: str) -> str:
    """Returns the path of a sheet's XML file within the archive."""
    sheets = ElementTree.fromstring(book.read("xl/workbook.xml")).iterfind(".//{*}sheet")
    attributes = next((element.attrib for element in sheets if element.get("name") == sheet), {})
    # Strict workbooks have other namespaces.
    relationship_id = next((v for name, v in attributes.items() if name.endswith("}id")), None)
    return part_path(book, "workbook.xml", relationship_id)


def part_path(book: ZipFile, workbook: str, relationship_id: str | None) -> str:
    """Returns the path within the archive of a part that the workbook refers to."""
    relationships = ElementTree.fromstring(book.read(f"xl/_rels/{workbook}.rels"))
    target = next(
        (
            element.get("Target", "")
            for element in relationships
            if element.get("Id") == relationship_id
        ),
        "",
    )
    return target.lstrip("/") if target.startswith("/") else f"xl/{target}"


@dataclass(frozen=True, slots=True)
class UnreadableCell:
    """An error cell or uncalculated formula, which calamine reads as empty or 0.

    ``row`` and ``column`` are zero-based. ``error`` is a code such as #DIV/0!, or None for an
    uncalculated formula.
    """

    row: int
    column: int
    error: str | None

    @property
    def name(self) -> str:
        """The cell's name, such as B3."""
        letters, number = "", self.column + 1
        while number > 0:
            number, letter = divmod(number - 1, 26)
            letters = chr(ord("A") + letter) + letters
        return f"{letters}{self.row + 1}"


def find_unreadable_cells(path: Path, sheet: str) -> list[UnreadableCell]:
    """Finds the error cells and uncalculated formulas of a sheet in an .xlsx or .xlsm file."""
    with ZipFile(path) as book:
        return (
            _scan_unreadable_cells(book, sheet) if _may_have_unreadable_cells(book, sheet) else []
        )


def _may_have_unreadable_cells(book: ZipFile, sheet: str) -> bool:
    """Scans for formulas or errors, so that most sheets don't need XML parsing."""
    with book.open(_sheet_path(book, sheet)) as sheet_file:
        tail = b""
        while block := sheet_file.read(1 << 20):
            if _FORMULA_OR_ERROR.search(tail + block):
                return True
            tail = block[-8:]
    return False


def _scan_unreadable_cells(book: ZipFile, sheet: str) -> list[UnreadableCell]:
    unreadable_cells: list[UnreadableCell] = []
    zero_formulas: list[UnreadableCell] = []
    has_results = False
    for row, column, cell in _iter_cells(book, sheet):
        value, is_formula = cell.findtext("{*}v"), cell.find("{*}f") is not None
        kind = cell.get("t", "n")
        if kind == "e":
            unreadable_cells.append(UnreadableCell(row, column, value or "an error"))
        elif is_formula and kind == "n" and value in (None, "", "0"):
            formula = UnreadableCell(row, column, None)
            (zero_formulas if value else unreadable_cells).append(formula)
        elif is_formula:
            has_results = True
    # XlsxWriter stores 0 for every formula, and asks Excel to calculate them on opening.
    settings = ElementTree.fromstring(book.read("xl/workbook.xml")).find("{*}calcPr")
    is_deferred = settings is not None and settings.get("fullCalcOnLoad") in ("1", "true")
    return unreadable_cells + zero_formulas if is_deferred and not has_results else unreadable_cells
