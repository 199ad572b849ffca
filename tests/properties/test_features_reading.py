"""Every format preserves a table; altered text is read correctly or refused."""

from __future__ import annotations

import csv
import gzip
import io
import json
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Any
from zoneinfo import ZoneInfo

import pyarrow as pa
import pyarrow.csv as arrow_csv
import pyarrow.parquet as pq
import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.support.features.workbooks import write_workbook
from tondo.features.errors import BadInput
from tondo.features.reading.files import list_data_files
from tondo.features.reading.format import Format
from tondo.features.reading.preview import preview
from tondo.features.reading.table import MultiFileTable, TypedRows
from tondo.features.values.dtypes import to_arrow

SCHEMA = {
    "id": "str",
    "city": "str",
    "price": "float",
    "items": "int",
    "gift": "bool",
    "at": "time",
}
BERLIN = ZoneInfo("Europe/Berlin")
Row = dict[str, Any]

texts = st.text("abzAZN 07,;|\"'äé\n-.\\", min_size=1, max_size=12)
texts = texts.filter(lambda text: text != "\\N")  # which is null where it has no quotes
moments = st.datetimes(datetime(1975, 1, 1), datetime(2100, 1, 1), timezones=st.just(UTC))  # noqa: DTZ001
rows = st.fixed_dictionaries(
    {
        "id": st.integers(1, 9_999).map("o{:04}".format),
        "city": st.none() | texts,
        "price": st.none() | st.floats(allow_nan=False, allow_infinity=False),
        "items": st.none() | st.integers(-(2**53), 2**53),
        "gift": st.none() | st.booleans(),
        "at": moments,
    }
)
tables = st.lists(rows, min_size=1, max_size=8)


def arrow(found: Sequence[Row]) -> pa.Table:
    """The rows in the types of the schema."""
    return pa.Table.from_pylist(
        list(found), pa.schema([(name, to_arrow(dtype)) for name, dtype in SCHEMA.items()])
    )


def read(path: Path, **written: str) -> list[Row]:
    """The rows of a file, or of a folder of files."""
    opened = [
        TypedRows.from_file(file, SCHEMA, Format(**written)) for file in list_data_files([path])
    ]
    return [row for one in opened for table in one.tables() for row in table.to_pylist()]


def plain(row: Row) -> Row:
    """A row as JSON has it, in the order of the schema."""
    return {name: row[name].isoformat() if name == "at" else row[name] for name in SCHEMA}


def as_parts(path: Path, found: Sequence[Row]) -> None:
    """Two folders with half of the rows each, and different column orders."""
    for part, some in enumerate((found[::2], found[1::2])):
        (path / f"day={part}").mkdir(parents=True)
        names = list(SCHEMA) if part else list(reversed(SCHEMA))
        pq.write_table(arrow(some).select(names), path / f"day={part}" / "part.parquet")


def as_arrow(path: Path, found: Sequence[Row]) -> None:
    """An Arrow file."""
    table = arrow(found)
    with pa.OSFile(str(path), "wb") as file, pa.ipc.new_file(file, table.schema) as writer:
        writer.write_table(table)


def as_csv(path: Path, found: Sequence[Row], delimiter: str = ",") -> None:
    """CSV as Arrow writes it, with nulls as empty fields."""
    arrow_csv.write_csv(arrow(found), path, arrow_csv.WriteOptions(delimiter=delimiter))


def packed(write: Callable[[Path, Sequence[Row]], None], path: Path, found: Sequence[Row]) -> None:
    """A gzip-compressed file."""
    write(path.with_suffix(""), found)
    path.write_bytes(gzip.compress(path.with_suffix("").read_bytes()))


def as_lines(path: Path, found: Sequence[Row]) -> None:
    """NDJSON."""
    path.write_text("".join(json.dumps(plain(row)) + "\n" for row in found))


def as_sheet(path: Path, found: Sequence[Row]) -> None:
    """A worksheet; times are text, because those of Excel are not exact to the µs."""
    write_workbook(path, {"Rows": [list(SCHEMA), *([*plain(row).values()] for row in found)]})


FORMS: Mapping[str, Callable[[Path, Sequence[Row]], None]] = {
    "parts": as_parts,
    "rows.arrow": as_arrow,
    "rows.csv": as_csv,
    "rows.csv.gz": lambda path, found: packed(as_csv, path, found),
    "rows.json": lambda path, found: (
        path.write_text(json.dumps([plain(r) for r in found], indent=1)) and None
    ),
    "rows.jsonl": as_lines,
    "rows.jsonl.gz": lambda path, found: packed(as_lines, path, found),
    "rows.parquet": lambda path, found: pq.write_table(arrow(found), path),
    "rows.tsv": lambda path, found: as_csv(path, found, "\t"),
    "rows.txt": lambda path, found: as_csv(path, found, ";"),
    "rows.xlsx": as_sheet,
}


@pytest.mark.sampled
@pytest.mark.parametrize("form", FORMS)
@given(found=tables)
def test_a_table_comes_back_from_every_form(
    tmp_path_factory: pytest.TempPathFactory, form: str, found: list[Row]
) -> None:
    """Values are identical; parts are read in the order of their names."""
    path = tmp_path_factory.mktemp("forms") / form
    FORMS[form](path, found)
    expected = [*found[::2], *found[1::2]] if form == "parts" else found
    assert read(path) == expected


@pytest.mark.sampled
@pytest.mark.parametrize("form", [form for form in FORMS if "." in form])
@given(found=tables, damage=st.lists(st.tuples(st.floats(0, 0.99), st.binary(max_size=9))), end=...)
def test_a_damaged_file_is_read_or_refused(
    tmp_path_factory: pytest.TempPathFactory,
    form: str,
    found: list[Row],
    damage: list[tuple[float, bytes]],
    end: bool,
) -> None:
    """Whatever a library raises, the user gets a message of Tondo."""
    path = tmp_path_factory.mktemp("damaged") / form
    FORMS[form](path, found)
    content = bytearray(path.read_bytes())
    for place, some in damage:
        start = int(place * len(content))
        content[start : start + len(some)] = some
    path.write_bytes(content[: len(content) * 2 // 3] if end else content)
    (file,) = list_data_files([path])
    for look in (
        lambda: read(path),
        lambda: list(MultiFileTable.from_files([file], {}, Format()).tables()),
        lambda: preview(file, Format()),
    ):
        with suppress(BadInput):
            look()


def amount(number: float, decimal: str, group: str) -> str:
    """A number as a spreadsheet shows it."""
    return f"{number:,.2f}".replace(",", "g").replace(".", decimal).replace("g", group)


priced = rows.map(lambda row: {**row, "at": row["at"].replace(microsecond=0)}).flatmap(
    lambda row: st.integers(-(10**9), 10**9).map(lambda cents: {**row, "price": cents / 100})
)


@given(
    found=st.lists(priced, min_size=1, max_size=6),
    separator=st.sampled_from(",;\t|"),
    signs=st.sampled_from([(".", ","), (",", "."), (".", ""), (",", ""), (".", "'"), (",", " ")]),
    encoding=st.sampled_from(["utf-8", "utf-8-sig", "utf-16", "cp1252"]),
    header=st.sampled_from([str, str.upper, str.title, "{} ".format, " {}".format]),
    above=st.sampled_from(["", "\n\n", "Export of 1 May\n\n", "sep"]),
    dates=st.sampled_from([None, "day-first", "month-first"]),
    is_local=st.booleans(),
    told=st.sets(st.sampled_from(["times", "dates", "decimal", "encoding"])),
)
def test_a_garbled_text_comes_back_equal_or_is_refused(
    tmp_path_factory: pytest.TempPathFactory,
    found: list[Row],
    separator: str,
    signs: tuple[str, str],
    encoding: str,
    header: Callable[[str], str],
    above: str,
    dates: str | None,
    is_local: bool,
    told: set[str],
) -> None:
    """Whichever options are set, values are never misread."""
    layout = {
        None: "%Y-%m-%d %H:%M:%S",
        "day-first": "%d.%m.%Y %H:%M:%S",
        "month-first": "%m/%d/%Y %I:%M:%S %p",
    }
    text = io.StringIO(newline="")
    text.write(f"sep={separator}\r\n" if above == "sep" else above)
    lines = csv.writer(text, delimiter=separator)
    lines.writerow(header(name) for name in SCHEMA)
    for row in found:
        at = row["at"].astimezone(BERLIN) if is_local else row["at"]
        items = "" if row["items"] is None else f"{row['items']:,}".replace(",", signs[1])
        gift = {None: "", True: "t", False: "f"}[row["gift"]]
        lines.writerow(
            [
                row["id"],
                row["city"],
                amount(row["price"], *signs),
                items,
                gift,
                at.strftime(layout[dates]),
            ]
        )
        lines.writerow([""] * len(SCHEMA))
    path = tmp_path_factory.mktemp("garbled") / "rows.csv"
    path.write_bytes(text.getvalue().encode(encoding))
    facts = {
        "times": "Europe/Berlin" if is_local else "UTC",
        "dates": dates,
        "decimal": signs[0],
        "encoding": encoding,
    }
    written = {name: fact for name, fact in facts.items() if name in told and fact is not None}
    if told < {"times", "dates", "decimal", "encoding"}:
        try:
            back = read(path, **written)
        except BadInput:
            return
    else:
        back = read(path, **written)
    for row, other in zip(found, back, strict=True):
        changed = is_local and _is_doubled(row["at"])
        assert ({**other, "at": row["at"]} if changed else other) == row, path.read_bytes()


def _is_doubled(at: datetime) -> bool:
    """Whether this time occurred twice on clocks in Berlin."""
    local = at.astimezone(BERLIN)
    return local.replace(fold=0).utcoffset() != local.replace(fold=1).utcoffset()
