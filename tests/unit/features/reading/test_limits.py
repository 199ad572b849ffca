"""A file beyond a limit gets a short refusal that names it, and one at the limit is read."""

import gzip
import json
from zipfile import ZIP_DEFLATED, ZipFile

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from tests.support.features.workbooks import write_workbook
from tondo.features.errors import BadInput
from tondo.features.reading import limits
from tondo.features.reading.files import data_file
from tondo.features.reading.format import Format
from tondo.features.reading.limits import MAX_COLUMNS, MAX_DEPTH, MAX_ROW_BYTES, MIB
from tondo.features.reading.preview import preview
from tondo.features.reading.table import TypedRows

JSON_LAYOUTS = {"lines": '{"x": "b"}\n%s\n', "array": "[%s]", "object": "%s"}


def read(path, dtype="str"):
    """The values of the column x."""
    tables = TypedRows.from_file(data_file(path), {"x": dtype}, Format()).tables()
    return [value for table in tables for value in table["x"].to_pylist()]


def refusal(path, dtype="str"):
    """The message for a file, which is short and names it."""
    with pytest.raises(BadInput) as error:
        read(path, dtype)
    assert path.name in error.value.what
    assert len(str(error.value)) < 2_500
    return error.value.what


@pytest.fixture
def small_allowance(monkeypatch):
    """Lets a file of a few megabytes stand for one of gigabytes."""
    monkeypatch.setattr(limits, "_ALWAYS_ALLOWED_BYTES", MIB)


@pytest.mark.parametrize(
    ("name", "template"),
    [
        ("a.csv.gz", "x,y\n%s,1\n"),
        *(("a.json.gz", t % '{"x": "%s"}') for t in JSON_LAYOUTS.values()),
    ],
)
@pytest.mark.thorough
def test_a_huge_row_is_refused(tmp_path, name, template):
    """The file is small."""
    text = template % ("a" * (MAX_ROW_BYTES * 3 // 2))
    (tmp_path / name).write_bytes(gzip.compress(text.encode(), 1))
    assert "a row of more than 32 MiB" in refusal(tmp_path / name)


@pytest.mark.parametrize("layout", JSON_LAYOUTS.values(), ids=JSON_LAYOUTS)
@pytest.mark.parametrize(("opening", "closing"), [("[", "]"), ('{"a":', "}")])
def test_nesting_has_one_limit(tmp_path, layout, opening, closing):
    """The parsers and Python each have their own, higher ones."""
    path = tmp_path / "a.json"
    for depth in (MAX_DEPTH - 1, MAX_DEPTH, 300, 900, 1_100, 100_000):
        path.write_text(layout % f'{{"x": "a", "y": {opening * depth}1{closing * depth}}}')
        if depth < MAX_DEPTH:
            assert read(path)[-1] == "a"
        else:
            assert "nested more than 100 levels" in refusal(path)


@pytest.mark.parametrize(
    ("name", "text", "reason"),
    [
        ("a.csv", "a" * 2 * MIB, "no line break"),
        ("a.csv", "a" * 200_000, "no header"),
        ("a.csv", "sep=;\n", "no header"),
        ("a.csv", "x" + ",y" * MAX_COLUMNS + "\n", "100,001 columns"),
        ("a.csv", "x,y\n" + "a" * MIB + ",1\n", "is not float"),
        ("a.csv", "x,y\n1 " + "a" * 100_000 + ",1\n", "is not float"),
        ("a.json", json.dumps([{"x": [[0] * 1_000] * 100}]), "is not float"),
        ("a.json", '[{"x": ' + "9" * 5_000 + "}]", "a number is too long"),
        ("a.json", '{"x": 1}\n{"x": ' + "9" * 5_000 + "}", "a number is too long"),
        ("a.json", '[{"x": "\\ud83d"}]', "invalid Unicode"),
    ],
    ids=lambda value: value[:20],
)
def test_odd_text_gets_a_short_refusal(tmp_path, name, text, reason):
    """Each of these crashed, or was quoted in full."""
    (tmp_path / name).write_text(text)
    assert reason in refusal(tmp_path / name, "float")


@pytest.mark.usefixtures("small_allowance")
@pytest.mark.parametrize(("name", "line"), [("a.csv.zst", b"x,y\n"), ("a.json.zst", b" \n")])
def test_text_that_expands_too_far_is_refused(tmp_path, name, line):
    """No line is long."""
    with pa.output_stream(str(tmp_path / name)) as stream:
        stream.write(line * MIB)
    assert "expands to more than 500 times" in refusal(tmp_path / name)


@pytest.mark.usefixtures("small_allowance")
@pytest.mark.parametrize(
    ("dtype", "values"),
    [
        ("str", ["a" * 2 * MIB]),
        ("str", ["a" * 10_000] * 1_000),
        ("list<str>", [None, ["a" * 10_000] * 1_000]),
        ("list<int>", [[0] * MIB]),
    ],
    ids=["huge", "repeated", "repeated in a list", "long list"],
)
def test_a_parquet_column_that_expands_too_far_is_refused(tmp_path, dtype, values):
    """Other columns of the file can still be read."""
    path = tmp_path / "a.parquet"
    pq.write_table(pa.table({"x": values}), path, compression="zstd")
    assert "expands to more than" in refusal(path, dtype)
    pq.write_table(pa.table({"x": ["a"] * len(values), "y": values}), path, compression="zstd")
    assert len(read(path)) == len(values)


@pytest.mark.usefixtures("small_allowance")
def test_one_long_string_among_short_ones_is_read(tmp_path):
    """What counts is how often each string occurs."""
    values = ["a" * 10_000, *["b"] * 10_000]
    pq.write_table(pa.table({"x": values}), tmp_path / "a.parquet", compression="zstd")
    assert read(tmp_path / "a.parquet") == values


@pytest.mark.usefixtures("small_allowance")
@pytest.mark.parametrize(
    ("old", "new", "reason"),
    [
        ("last", "a" * 8 * MIB, "expands to more than"),
        ('r="A3"', 'r="XFD1048576"', "MiB of memory"),
        ('r="A3"', 'r="J1048576"', "MiB of memory"),
        ("</sheetData>", "</row>", "not a valid workbook"),
    ],
    ids=["huge cell", "last cell", "distant cell", "damaged"],
)
def test_a_workbook_cannot_fill_the_memory(tmp_path, old, new, reason):
    """Calamine aborts the process when it runs out."""
    clean = write_workbook(tmp_path / "clean.xlsx", {"A": [["x"], ["first"], ["last"]]})
    with ZipFile(clean) as source, ZipFile(tmp_path / "a.xlsx", "w", ZIP_DEFLATED) as target:
        for name in source.namelist():
            target.writestr(name, source.read(name).decode().replace(old, new))
    assert reason in refusal(tmp_path / "a.xlsx")


def test_a_preview_of_a_wide_file_has_the_first_and_the_declared_columns(tmp_path):
    """It says that there are more."""
    names = [f"c{number}" for number in range(2_500)]
    (tmp_path / "a.csv").write_text(f"{','.join(names)}\n{'1,' * 2_499}1\n")
    result = preview(data_file(tmp_path / "a.csv"), Format(), {"c2499": "int"})
    assert [column.name for column in result.columns] == [*names[:2_000], "c2499"]
    assert "showing 2,001 of 2,500 columns" in result.form


def test_a_damaged_parquet_footer_never_aborts_the_process(tmp_path):
    """Arrow aborts when it is asked for some kinds of damaged metadata."""
    path = tmp_path / "a.parquet"
    pq.write_table(pa.table({"x": [["a"], None]}), path, store_schema=False)
    content, refusals = path.read_bytes(), 0
    for position in range(len(content) - pq.read_metadata(path).serialized_size - 8, len(content)):
        path.write_bytes(content[:position] + b"\0" + content[position + 1 :])
        try:
            read(path, "list<str>")
        except BadInput:
            refusals += 1
    assert refusals > 50
