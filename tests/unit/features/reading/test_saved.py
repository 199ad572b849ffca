"""Totals and notes never become rows, and dates and numbers are read in their common spellings."""

from __future__ import annotations

import pickle
import random
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pyarrow as pa
import pytest

import tondo.features as f
from tests.support.features.workbooks import write_workbook
from tondo.features.definitions.decoding import from_data
from tondo.features.definitions.serial import to_data
from tondo.features.errors import BadInput, DefinitionError
from tondo.features.reading.casts import cast_column
from tondo.features.reading.column import ColumnContext
from tondo.features.reading.files import data_file
from tondo.features.reading.format import Format
from tondo.features.reading.table import MultiFileTable, TypedRows

HEADER = "sale,shop,day,fee,seats"
SCHEMA = {"sale": "str", "shop": "str", "day": "time", "fee": "float", "seats": "int"}
LINES = [f"s{n},{'Oslo' if n < 6 else 'Bergen'},2024-05-{n + 1:02},{n + 10}.5,2" for n in range(12)]
"""The fees add up to 192, and those of Oslo to 78."""


def read(
    folder: Path, lines: list[str], schema: dict[str, str] = SCHEMA
) -> tuple[list[dict[str, Any]], str]:
    """The rows of a CSV file with these lines, and the remarks."""
    path = folder / "a.csv"
    path.write_text("\n".join(lines) + "\n")
    rows = TypedRows.from_file(data_file(path), schema, Format(times="UTC"))
    found = [row for table in rows.tables() for row in table.to_pylist()]
    return found, " ".join(map(str, rows.remarks.messages()))


@pytest.mark.parametrize("separator", [",", ";", ", "])
@pytest.mark.parametrize(
    ("place", "line", "remark"),
    [
        (12, "Total,,,192,24", "row 13 with totals ('Total')"),
        (12, "TOTAL:,,,17,", "totals"),
        (12, ",,Grand Total,192,24", "totals"),
        (12, ",Summe,,192,24", "totals"),
        (12, "Total (12 sales),-,-,192,24", "totals"),
        (12, "Average,,,16,2", "totals"),
        (12, ",,,192,24", "totals"),
        (12, "Total,192", "line 14 with totals"),
        (0, "Total,,,192,24", "row 1 with totals"),
        (6, ",Oslo Total,,78,12", "row 7 with totals"),
        (6, "Subtotal,Oslo,,78,12", "totals"),
        (6, ",,,78,12", "totals"),
        (6, HEADER, "a repeated header"),
        (6, "Sales in Bergen,,,,", "a note"),
        (6, "Page 2 of 3", "a note"),
        (0, ",,,EUR,", "row 1 with units"),
        (0, ",,(yyyy-mm-dd),[kr],persons", "units"),
        (12, "Source: the box office,,,,", "a note"),
        (12, "Exported by:,Kari,,,", "a note"),
        (12, "Confidential,,,,", "a note"),
        (12, "All fees include tax", "line 14 with a note"),
        (12, "(12 rows)", "a note"),
    ],
)
def test_a_row_that_is_not_data_is_left_out_and_named(
    tmp_path: Path, place: int, line: str, remark: str, separator: str
) -> None:
    """The result does not depend on which columns are read."""
    lines = [
        each.replace(",", separator) for each in (HEADER, *LINES[:place], line, *LINES[place:])
    ]
    for schema in (SCHEMA, {"fee": "float"}):
        rows, remarks = read(tmp_path, lines, schema)
        assert rows == read(tmp_path, [HEADER, *LINES], schema)[0]
        assert remark in remarks


@pytest.mark.parametrize(
    "lines",
    [
        [HEADER, *LINES, "s12,Total,2024-05-13,12.5,2"],
        [HEADER, *LINES, "s12,Total,2024-05-13,,"],
        [HEADER, *LINES, "s12,Colgate Total,,12.5,2"],
        [HEADER, *LINES, "s12,,,,"],
        [HEADER, *LINES, ",,,500,2"],
        ["brand,town,fee", "Total,Metz,3", *["Esso,Lyon,4"] * 9, "Total,,5", "Esso,Lyon,4"],
        ["town,x,y", *(f"{name},1,2" for name in "ABCDEFG"), "New York,,"],
        ["name,fee", "Ada,unknown", *(f"{name},1" for name in "ABCDEFG")],
        ["text,kind", *["a b c,x"] * 9, "Note: this is a text,x", "in total,y"],
    ],
)
def test_a_row_that_only_resembles_totals_or_a_note_is_data(
    tmp_path: Path, lines: list[str]
) -> None:
    """Total is also a company."""
    rows, remarks = read(tmp_path, lines, dict.fromkeys(lines[0].split(","), "str"))
    assert (len(rows), remarks) == (len(lines) - 1, "")


def test_a_category_that_sums_the_others_is_kept_and_reported(tmp_path: Path) -> None:
    """It may be wanted, but a sum over the table would count everything twice."""
    lines = [f"{y},{s}" for y in range(2000, 2005) for s in ("f,2", "m,3", "Total,5")]
    schema = dict.fromkeys(["year", "sex", "n"], "str")
    rows, remarks = read(tmp_path, ["year,sex,n", *lines], schema)
    assert len(rows) == len(lines)
    assert "row 3 is a total of other rows ('Total'), and 4 more" in remarks


@pytest.mark.parametrize("end", ["s12,Bergen,2024-05\n", "s12\n", "The rest of a te"])
def test_a_damaged_last_row_is_refused(tmp_path: Path, end: str) -> None:
    """A file that was cut off does not pass for one with a footer."""
    (tmp_path / "a.csv").write_text("\n".join([HEADER, *LINES, end]))
    with pytest.raises(BadInput, match=r"row 13: found \d fields?, expected 5"):
        list(TypedRows.from_file(data_file(tmp_path / "a.csv"), {"sale": "str"}, Format()).tables())


def test_a_footer_after_several_pieces_repeats_no_row(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The file is read a second time when the footer is reached."""
    monkeypatch.setattr("tondo.features.reading.delimited._BLOCK_BYTES", 1_000)
    lines = [f"s{n},Oslo,2024-05-01,{n},2" for n in range(400)]
    rows, remarks = read(tmp_path, [HEADER, *lines, "Generated on 2 May"])
    assert [row["fee"] for row in rows] == list(range(400))
    assert "line 402 with a note" in remarks


def test_errors_count_the_rows_that_were_left_out(tmp_path: Path) -> None:
    """The number leads to the row in the file."""
    with pytest.raises(BadInput, match="row 9: 'free'"):
        read(tmp_path, [HEADER, *LINES[:6], "Total,,,78,12", ",,,,", "s6,Oslo,2024-05-07,free,2"])


def test_totals_are_left_out_of_workbooks_and_of_files_without_a_schema(tmp_path: Path) -> None:
    """Such as the rows for a join or a batch prediction."""
    rows = [["sale", "shop", "fee"], *([f"s{n}", "Oslo", n] for n in range(9)), ["Total", None, 36]]
    book = write_workbook(tmp_path / "a.xlsx", {"Sales": rows})
    files = MultiFileTable.from_files([data_file(book)], {}, Format())
    assert pa.concat_tables(files.tables())["fee"].to_pylist() == list(range(9))
    assert [*map(str, files.remarks.messages())] == ["a.xlsx: skipped row 10 with totals ('Total')"]


def converted(texts: list[Any], dtype: str, **options: Any) -> list[Any]:
    """Values in a type."""
    column = ColumnContext("a.csv", "x", format=Format(**options), decimal=".")
    return list(cast_column(column, pa.array(texts), dtype).to_pylist())


@pytest.mark.parametrize(
    ("form", "dates"),
    [
        ("%d %b %Y", None),
        ("%B %d, %Y", None),
        ("%A, %B %d, %Y at %I:%M %p", None),
        ("%d-%b-%y", None),
        ("%d%b%Y:%H:%M:%S", None),
        ("%b %d %Y %I:%M%p", None),
        ("%b. %d, '%y", None),
        ("%a %b %d %H:%M:%S %Y", None),
        ("%a %b %d %H:%M:%S +0000 %Y", None),
        ("%a, %d %b %Y %H:%M:%S GMT", None),
        ("%a %b %d %Y %H:%M:%S GMT+0000 (Coordinated Universal Time)", None),
        ("%d/%b/%Y:%H:%M:%S +0000", None),
        ("%Y-%b-%d", None),
        ("%B %Y", None),
        ("%Y-%m", None),
        ("%Y%m%d", None),
        ("%Y-%m-%d %I %p", None),
        ("%d/%m/%y %H:%M", "day-first"),
        ("%m/%d/%y %I:%M:%S\u202f%p", "month-first"),
        ("%y.%m.%d", "year-first"),
    ],
)
def test_dates_are_read_as_python_reads_them(form: str, dates: str | None) -> None:
    """Random times are written and parsed with the standard library for comparison."""
    generator, start = random.Random(form), datetime(1975, 1, 1, tzinfo=UTC)
    texts = [
        f"{start + timedelta(seconds=generator.randrange(2 * 10**9)):{form}}" for _ in range(99)
    ]
    expected = [datetime.strptime(text, form).replace(tzinfo=UTC) for text in texts]
    assert converted(texts, "time", times="UTC", dates=dates) == expected


@pytest.mark.parametrize("text", ["1st March 2024", "1. März 2024", "1 de marzo de 2024", "45352"])
def test_other_spellings_of_a_day(text: str) -> None:
    """45352 is what a spreadsheet stores for that day."""
    day = datetime(2024, 3, 1, tzinfo=UTC)
    assert converted([text], "time", times="UTC", dates="serial") == [day]


@pytest.mark.parametrize(
    ("text", "hint"),
    [
        ("01/02/24", "year-first"),
        ("45352", "--dates serial"),
        ("31 Jun 2024", "ISO"),
        ("Jun-24", "ISO"),
    ],
)
def test_an_ambiguous_or_impossible_date_is_refused(text: str, hint: str) -> None:
    """The hint names the option that decides."""
    with pytest.raises(BadInput, match=text) as error:
        converted([text], "time", times="UTC")
    assert hint in error.value.hint


def test_only_the_declared_unit_is_removed() -> None:
    """Amounts in two currencies must not become one column."""
    texts = ["$1,250.50", "-$3", "$-3", "($4.25)", "7 $", "0", None]
    assert converted(texts, "float", units={"x": "$"}) == [1250.5, -3, -3, -4.25, 7, 0, None]
    assert converted(["14.3%", "7 %", "0.5"], "float", units={"x": "%"}) == [0.143, 0.07, 0.5]
    with pytest.raises(BadInput, match="row 2: '€5'"):
        converted(["$5", "€5"], "float", units={"x": "$"})


def test_reading_options_are_stored_but_change_no_fingerprint() -> None:
    """A source without them is stored as before."""
    options: dict[str, Any] = {
        "sheet": "Sales",
        "units": {"fee": "$"},
        "read_as": {"fee": {"?": None, "map": "1"}},
        "optional": ["fee"],
    }
    schema = {"shop": str, "fee": float}
    plain, source = (f.Source("a", table="lake.a", schema=schema, **more) for more in ({}, options))
    assert from_data(to_data(source)) == pickle.loads(pickle.dumps(source)) == source != plain
    assert not options.keys() & to_data(plain).keys()
    shop, features = f.Entity("shop", key="shop"), {"fee": f.last(f.col("fee"))}
    views = [f.FeatureView("v", entity=shop, source=s, features=features) for s in (plain, source)]
    assert views[0].fingerprint == views[1].fingerprint
    for wrong in ({"units": {"fees": "$"}}, {"read_as": {"fee": "?"}}, {"optional": "fee"}):
        with pytest.raises(DefinitionError, match=next(iter(wrong))):
            f.Source("a", table="lake.a", schema=schema, **wrong)
