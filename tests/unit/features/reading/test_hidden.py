"""Values that a file or folder has, but that a plain read would lose, are reported or refused."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pyarrow as pa
import pytest
from deltalake import DeltaTable, write_deltalake

from tests.support.features.workbook_formats import write_sheet
from tests.support.features.workbooks import Formula, write_workbook
from tondo.features.errors import BadInput
from tondo.features.preparing import read_table
from tondo.features.reading.files import list_data_files
from tondo.features.reading.format import Format
from tondo.features.reading.table import MultiFileTable, TypedRows

SCHEMA = {"k": "str", "x": "float"}


def read(path: Path, column: str = "x") -> tuple[list[Any], tuple[str, ...]]:
    """The values of a column in the only file at a path, and the remarks on them."""
    (file,) = list_data_files([path])
    rows = TypedRows.from_file(file, SCHEMA, Format())
    return pa.concat_tables(rows.tables())[column].to_pylist(), rows.remarks.messages()


def workbook(folder: Path, cells: list[Any], **options: Any) -> Path:
    """A workbook with these cells in the column x, and a broken column that is not read."""
    rows = [[f"k{n}", cell, Formula("")] for n, cell in enumerate(cells)]
    return write_workbook(folder / "a.xlsx", {"A": [["k", "x", "other"], *rows]}, **options)


@pytest.mark.parametrize("result", ["", "0"], ids=["openpyxl", "XlsxWriter"])
def test_a_formula_that_was_never_calculated_is_refused(tmp_path: Path, result: str) -> None:
    """Libraries that write workbooks store no result, or a placeholder."""
    with pytest.raises(BadInput, match="cell B3: the formula has never been calculated"):
        read(workbook(tmp_path, [1, Formula(result)], is_calculated=False))


def test_calculated_formulas_are_values(tmp_path: Path) -> None:
    """A result may well be 0, or an empty text."""
    assert read(workbook(tmp_path, [Formula("0")])) == ([0.0], ())
    cells = [Formula("0"), Formula("3"), Formula("", "str")]
    assert read(workbook(tmp_path, cells, is_calculated=False)) == ([0.0, 3.0, None], ())


@pytest.mark.parametrize("suffix", [".xlsx", ".ods", ".xlsb", ".xls"])
@pytest.mark.parametrize(("error", "severity"), [("#DIV/0!", "error"), ("#N/A", "warning")])
def test_errors_are_found_in_every_format(
    tmp_path: Path, suffix: str, error: str, severity: str
) -> None:
    """#N/A stands for a missing value, as it does in CSV."""
    rows = [["k", "x"], ["a", 1.0], ["b", Formula(error, "e")]]
    values, (finding,) = read(write_sheet(tmp_path / f"a{suffix}", rows))
    assert (values, finding.severity) == ([1.0, None], severity)
    assert finding.message == f"a{suffix}: 1 cell has an error, read as null: {error} in B3"


def test_an_uncalculated_formula_in_ods_is_refused(tmp_path: Path) -> None:
    """It has neither a value nor a text."""
    with pytest.raises(BadInput, match="cell B2: the formula has never been calculated"):
        read(write_sheet(tmp_path / "a.ods", [["k", "x"], ["a", Formula("")]]))


def test_merged_text_is_repeated_and_merged_numbers_are_errors(tmp_path: Path) -> None:
    """Repeated keys are often merged, as by pandas. An amount may be meant only once."""
    rows = [["k", "x"], ["a", 1], [None, 2], ["b", 3]]
    path = write_workbook(tmp_path / "keys.xlsx", {"A": rows}, merged="A2:A3")
    assert read(path, "k") == (["a", "a", "b"], ())
    values, (finding,) = read(workbook(tmp_path, [1, None, 2], merged="B2:B3"))
    assert (values, finding.severity) == ([1.0, None, 2.0], "error")
    assert "x has merged cells" in str(finding)
    assert read(workbook(tmp_path, [1, 2], merged="C2:C3"))[1] == ()


def test_rows_that_contradict_their_folder_are_counted(tmp_path: Path) -> None:
    """In a load, and in a spine."""
    (tmp_path / "k=a").mkdir()
    file = tmp_path / "k=a" / "part.csv"
    file.write_text("k,x\na,1\na,2\n")
    assert read(tmp_path, "k") == (["a", "a"], ())
    file.write_text("k,x\na,1\nb,2\n,3\n")
    keys, remarks = read(tmp_path, "k")
    assert keys == ["a", "b", None]
    assert [*map(str, remarks)] == [
        "column k in the file overrides the partition folder k=a in 2 of the rows"
    ]
    spine = MultiFileTable.from_files(list_data_files([tmp_path]), SCHEMA, Format())
    assert pa.concat_tables(spine.tables())["k"].to_pylist() == ["a", "b", None]
    assert spine.remarks.messages() == remarks


@pytest.mark.parametrize("change", ["overwrite", "delete"])
def test_a_delta_folder_is_refused_once_rows_were_removed(tmp_path: Path, change: str) -> None:
    """Until then, its files are the table."""
    rows = pa.table({"k": ["a", "b"], "x": [1.0, 2.0]})
    write_deltalake(tmp_path / "t", rows)
    assert read(tmp_path / "t")[0] == [1.0, 2.0]
    if change == "overwrite":
        write_deltalake(tmp_path / "t", rows, mode="overwrite")
    else:
        DeltaTable(tmp_path / "t").delete("k = 'a'")
    for folder in (tmp_path / "t", tmp_path):
        with pytest.raises(BadInput, match="is a Delta table"):
            list_data_files([folder])


def test_a_file_with_only_a_header_is_an_empty_table(tmp_path: Path) -> None:
    """It has the declared types."""
    (tmp_path / "a.csv").write_text("k,x\n")
    table = read_table(tmp_path / "a.csv", {"k": str, "x": float})
    assert (table.num_rows, table.schema.types) == (0, [pa.string(), pa.float64()])


@pytest.mark.parametrize("dtype", ["int", "float", "time"])
def test_a_json_integer_beyond_64_bits_is_refused_with_its_row(tmp_path: Path, dtype: str) -> None:
    """Arrow's own message names neither the row nor the value."""
    (tmp_path / "a.ndjson").write_text(f'{{"x": 1}}\n{{"x": {2**64 - 1}}}\n')
    with pytest.raises(BadInput, match=f"row 2: {2**64 - 1} has too many digits"):
        read_table(tmp_path / "a.ndjson", {"x": dtype})
