"""Files as spreadsheets, databases and people save them are read, or refused with the cause."""

from __future__ import annotations

import gzip
import json
from collections.abc import Sequence
from datetime import UTC, datetime
from decimal import Decimal
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from tests.support.features.workbooks import CODES, write_workbook
from tondo.features.errors import BadInput
from tondo.features.reading.files import list_data_files
from tondo.features.reading.format import Format
from tondo.features.reading.preview import preview
from tondo.features.reading.table import MultiFileTable, TypedRows

SCHEMA = {
    "ticket": "str",
    "name": "str",
    "fee": "float",
    "seats": "int",
    "paid": "bool",
    "at": "time",
}
MAY, JUNE = datetime(2024, 5, 1, 8, tzinfo=UTC), datetime(2024, 6, 13, 9, 30, tzinfo=UTC)
CLEAN = """ticket,name,fee,seats,paid,at
t1,Łucja Nowak,12.5,2,true,2024-05-01T08:00:00Z
t2,Søren Ørsted,1250.75,1,false,2024-06-13T09:30:00Z
"""
ROWS = [
    ("t1", "Łucja Nowak", 12.5, 2, True, MAY),
    ("t2", "Søren Ørsted", 1250.75, 1, False, JUNE),
]


def read(path: Path, schema: dict[str, str] = SCHEMA, **written: str) -> list[tuple[Any, ...]]:
    """The rows of a file or folder."""
    opened = [
        TypedRows.from_file(file, schema, Format(**written)) for file in list_data_files([path])
    ]
    return [tuple(r.values()) for rows in opened for t in rows.tables() for r in t.to_pylist()]


def saved(folder: Path, content: str | bytes, name: str = "a.csv") -> Path:
    """A file with this content."""
    path = folder / name
    path.write_bytes(content if isinstance(content, bytes) else content.encode())
    return path


HEADER, _, BODY = CLEAN.partition("\n")


@pytest.mark.parametrize(
    "content",
    [
        CLEAN,
        CLEAN.replace("\n", "\r\n"),
        b"\xef\xbb\xbf" + CLEAN.encode(),
        CLEAN.encode("utf-16"),
        CLEAN.encode("utf-16-le"),
        CLEAN.encode("utf-16-be"),
        CLEAN.replace(",", ";"),
        CLEAN.replace(",", "\t").encode("utf-16"),
        CLEAN.replace(",", "|"),
        "sep=,\r\n" + CLEAN,
        "SEP=;\n" + CLEAN.replace(",", ";"),
        CLEAN.replace(",", ", "),
        HEADER.upper() + "\n" + BODY,
        HEADER.replace(",", " ,") + "\n" + BODY,
        "Ticket,Name,Fee,Seats,Paid?,At\n" + BODY,
        "Sales of the spring fair\n\n" + CLEAN,
        "Sales,,,,,\n,,,,,\n" + CLEAN,
        CLEAN.replace("\nt2", "\n\n   \nt2"),
        CLEAN + ",,,,,\n,,,,,\n",
        CLEAN.replace("2,true", '"2",t').replace("1,false", "1.0,NO"),
        CLEAN.replace("1250.75", '"1,250.75"'),
        CLEAN.replace(",", ";").replace(".", ",").replace("1250,75", "1.250,75"),
        CLEAN.replace("T08:00:00Z", " 08:00:00 UTC")
        .replace("T09", " 11")
        .replace("00Z", "00+02:00"),
        CLEAN.replace("2024-05-01T08:00:00Z", "1714550400").replace(
            "2024-06-13T09:30:00Z", "1718271000"
        ),
        CLEAN.replace("\n", ",note\n", 1).replace("Z\n", "Z,x\n"),
        CLEAN.replace("Z\n", "Z,\n"),
        CLEAN.replace("\n", ",\n"),
        "at,paid,seats,fee,name,ticket\n"
        + "\n".join(",".join(reversed(line.split(","))) for line in BODY.splitlines()),
    ],
    ids=str,
)
def test_a_text_is_read_as_the_clean_one(tmp_path: Path, content: str | bytes) -> None:
    """The variations of spreadsheets and databases make no difference."""
    assert read(saved(tmp_path, content)) == ROWS


@pytest.mark.parametrize(
    ("content", "written"),
    [
        (CLEAN.replace("Łucja", "Lucja").encode("cp1252"), {"encoding": "cp1252"}),
        (
            CLEAN.replace("T08:00:00Z", " 10:00").replace("T09:30:00Z", " 11:30"),
            {"times": "Europe/Oslo"},
        ),
        (
            CLEAN.replace("2024-05-01T08:00:00Z", "01/05/2024 10:00").replace(
                "2024-06-13T09:30:00Z", "13/06/2024 11:30"
            ),
            {"times": "Europe/Oslo", "dates": "day-first"},
        ),
        (CLEAN.replace("12.5", '"12,500"').replace("1250.75", '"1250,750"'), {"decimal": ","}),
    ],
)
def test_what_a_text_leaves_out_can_be_told(
    tmp_path: Path, content: str | bytes, written: dict[str, str]
) -> None:
    """Without the option the file is refused, and the hint names it."""
    path = saved(tmp_path, content)
    found = [tuple(str(v).replace("Lucja", "Łucja") for v in row) for row in read(path, **written)]
    assert found == [tuple(map(str, row)) for row in ROWS]
    for left_out in written:
        told = {name: value for name, value in written.items() if name != left_out}
        if left_out != "decimal":
            with pytest.raises(BadInput) as error:
                read(path, **told)
            assert f"--{left_out}" in error.value.hint


@pytest.mark.parametrize(
    ("content", "what", "hint"),
    [
        (CLEAN.replace("Łucja", "Lucja").encode("cp1252"), "line 3: not valid UTF-8", "Søren"),
        (
            CLEAN.encode() + b"t3,\xff,1,1,t,2024-05-01T08:00:00Z\n",
            "line 4: not valid UTF-8",
            "correct that line",
        ),
        (CLEAN + "t3,Ada\n", "row 3: found 2 fields, expected 6", "Quote values"),
        (CLEAN.replace("12.5", "free"), "'fee', row 1: 'free' is not float", "a number"),
        (CLEAN.replace("12.5", "#DIV/0!"), "'fee', row 1: '#DIV/0!' is not float", "a number"),
        (
            CLEAN.replace("fee,", "fee,Fee ,").replace("12.5", "12.5,1").replace("1250.75", "7,8"),
            "",
            "",
        ),
        ("\n\n", "is empty", "completely"),
    ],
)
def test_a_text_that_cannot_be_read_is_refused(
    tmp_path: Path, content: str | bytes, what: str, hint: str
) -> None:
    """The error names the place, the value and the cause. An exact column name takes precedence."""
    if not what:
        assert [row[2] for row in read(saved(tmp_path, content))] == [12.5, 7.0]
        return
    with pytest.raises(BadInput) as error:
        read(saved(tmp_path, content))
    assert what in error.value.what
    assert hint in error.value.hint


@pytest.mark.parametrize(
    "text", [",id,x\n0,a,1\n1,b,2\n", '"","id","x"\n"1","a",1\n"2","b",2\n', ";id;x\n0;a;1\n"]
)
def test_row_numbers_without_a_name_are_no_column(tmp_path: Path, text: str) -> None:
    """Pandas and R write them first, with an empty cell in the header."""
    (file,) = list_data_files([saved(tmp_path, text, "a.csv")])
    assert [column.name for column in preview(file, Format()).columns] == ["id", "x"]


def test_a_sign_that_nothing_proves_is_asked_for(tmp_path: Path) -> None:
    """In files with semicolons, 1.250 may mean 1250; another number can settle it."""
    path = saved(tmp_path, "ticket;fee\na;1.250\n")
    schema = {"ticket": "str", "fee": "float"}
    with pytest.raises(BadInput, match=r"'1.250' is an ambiguous number") as error:
        read(path, schema)
    assert "--decimal" in error.value.hint
    assert read(path, schema, decimal=",") == [("a", 1250.0)]
    assert read(saved(tmp_path, "ticket;fee\na;1.250\nb;7,5\n"), schema) == [
        ("a", 1250.0),
        ("b", 7.5),
    ]
    assert read(saved(tmp_path, "ticket;fee\na;1.250\nb;7.5\n"), schema) == [
        ("a", 1.25),
        ("b", 7.5),
    ]


def test_quotes_may_have_a_backslash(tmp_path: Path) -> None:
    """MySQL and Spark write such files, and \\N for null. A path may still end with a backslash."""
    schema = {"name": "str", "seats": "int"}
    path = saved(tmp_path, 'name,seats\n"a \\"b, c\\" d",1\n\\N,\\N\n"C:\\\\x",2\n')
    assert read(path, schema) == [('a "b, c" d', 1), ("C:\\x", 2)]
    path = saved(tmp_path, 'name,seats\n"C:\\",1\n"D:\\x ""y""",\\N\n')
    assert read(path, schema) == [("C:\\", 1), ('D:\\x "y"', None)]


@pytest.mark.parametrize("between", [",", ", "])
def test_long_texts_are_read(tmp_path: Path, between: str) -> None:
    """Arrow has no limit for the length of a field; Python's csv has."""
    path = saved(tmp_path, f"name{between}seats\n{'x' * 200_000}{between}3\n")
    schema = {"name": "str", "seats": "int"}
    if between == ",":
        assert read(path, schema) == [("x" * 200_000, 3)]
    else:
        with pytest.raises(BadInput, match="field larger than field limit"):
            read(path, schema)


def test_a_sign_that_is_told_holds_for_every_text(tmp_path: Path) -> None:
    """This includes text in Parquet, JSON and workbooks; actual numbers are unaffected."""
    schema, texts = {"a": "float", "b": "float"}, ["1.250,5", "7,25"]
    table = pa.table({"a": texts, "b": [Decimal("1.5"), Decimal("2.5")]})
    pq.write_table(table, tmp_path / "a.parquet")
    lines = "".join(
        json.dumps({"a": a, "b": b}) + "\n" for a, b in zip(texts, (1.5, 2.5), strict=True)
    )
    rows = [["a", "b"], [texts[0], 1.5], [texts[1], 2.5]]
    write_workbook(tmp_path / "a.xlsx", {"A": rows})
    saved(tmp_path, lines, "a.json")
    for name in ("a.parquet", "a.json", "a.xlsx"):
        assert read(tmp_path / name, schema, decimal=",") == [(1250.5, 1.5), (7.25, 2.5)], name
        with pytest.raises(BadInput, match=f"{name}, column 'a', row 1") as error:
            read(tmp_path / name, schema)
        assert "--decimal ," in error.value.hint


@pytest.mark.parametrize(
    ("suffix", "codec"), [("gz", "gzip"), ("zst", "zstd"), ("bz2", "bz2"), ("lz4", "lz4")]
)
def test_compressed_text_is_read(tmp_path: Path, suffix: str, codec: str) -> None:
    """CSV and JSON can be compressed with every documented codec."""
    for name, text in (("a.csv", CLEAN), ("a.jsonl", '{"ticket": "t1", "at": 1714550400}\n')):
        with pa.CompressedOutputStream(str(tmp_path / f"{name}.{suffix}"), codec) as stream:
            stream.write(text.encode())
    assert read(tmp_path / f"a.csv.{suffix}") == ROWS
    assert read(tmp_path / f"a.jsonl.{suffix}", {"ticket": "str", "at": "time"}) == [("t1", MAY)]


def test_two_columns_that_could_be_one_are_refused(tmp_path: Path) -> None:
    """The user has to rename one of them."""
    with pytest.raises(BadInput, match="'FEE' and 'Fee' each match 'fee'"):
        read(saved(tmp_path, "FEE,Fee\n1,2\n"), {"fee": "float"})


@pytest.mark.parametrize("indent", [None, 2])
def test_json_comes_in_lines_or_as_an_array(tmp_path: Path, indent: int | None) -> None:
    """Files may start with a byte-order mark, and have quoted numbers and nested objects."""
    found = [
        {"id": "7", "at": "2024-05-01T08:00:00Z", "buyer": {"city": "Oslo", "zip": 150}},
        {"id": 8, "at": 1714550400000, "buyer": None},
    ]
    schema = {"id": "int", "at": "time", "buyer.city": "str"}
    expected = [(7, MAY, "Oslo"), (8, MAY, None)]
    array = json.dumps(found, indent=indent).encode()
    lines = "\n".join(map(json.dumps, found)).encode()
    for content in (array, lines, b"\xef\xbb\xbf" + array, b"\xef\xbb\xbf" + lines):
        assert read(saved(tmp_path, content, "a.json"), schema) == expected
    assert read(saved(tmp_path, gzip.compress(lines), "a.jsonl.gz"), schema) == expected
    with pytest.raises(BadInput, match="object 2: invalid JSON"):
        read(saved(tmp_path, array[:-9], "a.json"), schema)


@pytest.mark.parametrize("wanted", [{"id": "str", "x": "float"}, {}])
@pytest.mark.parametrize(
    "document",
    [
        {"id": {"0": "a", "1": "b"}, "x": {"0": 1.5, "1": 2}},
        {"0": {"id": "a", "x": 1.5}, "1": {"id": "b", "x": 2}},
        {"columns": ["id", "x"], "index": [0, 1], "data": [["a", 1.5], ["b", 2]]},
        {"data": [{"id": "a", "x": 1.5}, {"id": "b", "x": 2}], "next": None, "errors": []},
        {
            "took": 3,
            "hits": {"total": {"n": 2}, "hits": [{"id": "a", "x": 1.5}, {"id": "b", "x": 2}]},
        },
    ],
)
def test_json_may_have_its_rows_inside(
    tmp_path: Path, document: dict[str, Any], wanted: dict[str, str]
) -> None:
    """Pandas writes a frame as an object, and services answer with one."""
    for indent in (None, 2):
        (file,) = list_data_files([saved(tmp_path, json.dumps(document, indent=indent), "a.json")])
        (table,) = MultiFileTable.from_files([file], wanted, Format()).tables()
        assert table.to_pylist() == [{"id": "a", "x": 1.5}, {"id": "b", "x": 2.0}]


def test_a_single_object_is_a_row(tmp_path: Path) -> None:
    """Also if it has lists of objects, or only objects, and over several lines."""
    row = {"id": "a", "items": [{"id": "x"}], "buyer": {"id": "y"}}
    for indent in (None, 2):
        path = saved(tmp_path, json.dumps(row, indent=indent), "a.json")
        assert read(path, {"id": "str", "buyer.id": "str"}) == [("a", "y")]
    assert read(saved(tmp_path, '{"data": [], "next": null}', "a.json"), {"id": "str"}) == []


def test_json_has_numbers_that_are_none(tmp_path: Path) -> None:
    """Python writes NaN and Infinity. The wrong encoding is reported as for other text."""
    path = saved(tmp_path, '{"fee": NaN}\n{"fee": -Infinity}\n', "a.jsonl")
    (nothing,), (least,) = read(path, {"fee": "float"})
    assert nothing != nothing
    assert least == float("-inf")
    with pytest.raises(BadInput, match="line 1: not valid UTF-8"):
        read(saved(tmp_path, '{"name": "Søren"}\n'.encode("cp1252"), "a.jsonl"), {"name": "str"})


def test_a_long_array_is_read_in_pieces(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Objects may lie across the pieces."""
    monkeypatch.setattr("tondo.features.reading.json_rows._CHARACTERS", 100)
    found = [{"id": n, "name": "x" * (n % 150)} for n in range(400)]
    path = saved(tmp_path, json.dumps(found), "a.json")
    assert read(path, {"id": "int", "name": "str"}) == [tuple(row.values()) for row in found]


def parts(folder: Path, names: Sequence[str]) -> Path:
    """A partitioned folder of Parquet files, with the marker files that Spark adds."""
    for number, name in enumerate(names):
        (folder / name).mkdir(parents=True)
        table = pa.table({"x": [number], "at": pa.array([MAY], pa.timestamp("us", "UTC"))})
        pq.write_table(table, folder / name / "part-0.snappy.parquet")
        (folder / name / ".part-0.crc").touch()
    (folder / "_SUCCESS").touch()
    return folder


def test_folders_name_columns(tmp_path: Path) -> None:
    """This also applies to a single file. Missing values and escaped characters are decoded."""
    names = [
        "land=de/year=2024",
        "land=a%2Fb/year=2025",
        "land=__HIVE_DEFAULT_PARTITION__/year=2026",
    ]
    folder = parts(tmp_path / "events", names)
    schema = {"x": "int", "land": "str", "year": "int"}
    assert set(read(folder, schema)) == {(0, "de", 2024), (1, "a/b", 2025), (2, None, 2026)}
    one = folder / "land=de" / "year=2024" / "part-0.snappy.parquet"
    assert read(one, schema) == [(0, "de", 2024)]


def test_times_of_spark_are_instants(tmp_path: Path) -> None:
    """Writers convert INT96 times to UTC. Years beyond the range of nanoseconds are supported."""
    times = pa.array([MAY, datetime(9999, 12, 31, tzinfo=UTC)], pa.timestamp("us", "UTC"))
    path = tmp_path / "a.parquet"
    pq.write_table(
        pa.table({"at": times}), path, use_deprecated_int96_timestamps=True, store_schema=False
    )
    assert read(path, {"at": "time"}) == [(MAY,), (datetime(9999, 12, 31, tzinfo=UTC),)]


def test_fields_of_structs_are_columns(tmp_path: Path) -> None:
    """Their names contain dots; the fields of a missing struct are null."""
    found = pa.array([{"city": "Oslo", "geo": {"lat": 59.9}}, None])
    pq.write_table(pa.table({"buyer": found}), tmp_path / "a.parquet")
    schema = {"buyer.city": "str", "buyer.geo.lat": "float"}
    assert read(tmp_path / "a.parquet", schema) == [("Oslo", 59.9), (None, None)]


def test_a_sheet_is_found_by_its_rows_or_by_name(tmp_path: Path) -> None:
    """Values are those of a CSV export; rows above the header are skipped."""
    header = ["ticket", "name", "fee", "seats", "paid", "at"]
    rows = [["Fair\n2024"], [], header, *ROWS, [None] * 6]
    book = write_workbook(tmp_path / "a.xlsx", {"Notes": [], "Sales": rows})
    assert read(book, times="UTC") == ROWS
    several = write_workbook(tmp_path / "b.xlsx", {"May": rows, "June": [header, ROWS[1]]})
    with pytest.raises(BadInput, match="2 non-empty sheets: May, June") as error:
        read(several, times="UTC")
    assert "--sheet" in error.value.hint
    assert read(several, times="UTC", sheet="June") == ROWS[1:]
    with pytest.raises(BadInput, match="no sheet 'Jun'") as error:
        read(several, sheet="Jun")
    assert "June" in error.value.hint
    with pytest.raises(BadInput, match="not a valid workbook"):
        read(saved(tmp_path, "PK", "c.xlsx"))


def test_numbers_of_a_sheet_keep_the_form_of_a_code(tmp_path: Path) -> None:
    """Text is what Excel shows, as in a CSV export. In columns of numbers, it is the number."""
    codes = [(42, CODES[0]), (1234567, CODES[0]), (42, CODES[1]), (78051120, CODES[2])]
    rows = [["id", "x"], *([code, code] for code in codes), [(1234, CODES[3]), 5]]
    path = write_workbook(tmp_path / "a.xlsx", {"A": rows})
    expected = ["00042", "1234567", "C-0042", "078-05-1120", "1234"]
    numbers = [float(number) for number, _ in codes]
    assert read(path, {"id": "str", "x": "float"}) == list(
        zip(expected, [*numbers, 5.0], strict=True)
    )
