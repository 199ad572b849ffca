"""Inputs that crashed a parser, kept it busy for hours, or were misread."""

import pyarrow as pa
import pytest

from tondo.features.errors import BadInput
from tondo.features.reading.casts import cast_column
from tondo.features.reading.column import ColumnContext
from tondo.features.reading.files import data_file
from tondo.features.reading.format import Format
from tondo.features.reading.preview import preview
from tondo.features.reading.table import MultiFileTable


@pytest.mark.parametrize(
    ("value", "dtype", "decimal"),
    [
        ("0,125", "float", "."),
        ("0.125", "float", ","),
        ("0.125", "int", ","),
        ("2025-03-01T10:00+25:00", "time", None),
        (float("inf"), "time", None),
        ({"\ud800": 1}, "map<str,int>", None),
        pytest.param(" " * 100_000 + "x!", "float", None, id="spaces"),
        pytest.param("1" * 1_000_000 + "x!", "float", None, id="digits"),
    ],
    ids=ascii,
)
def test_a_value_is_refused(value, dtype, decimal):
    """A leading zero has no thousands, so 0,125 is never 125."""
    column = ColumnContext("a.json", "x", format=Format(dates="months"), decimal=decimal)
    with pytest.raises(BadInput, match="row 1"):
        cast_column(column, [value], dtype)


@pytest.mark.parametrize("row", [r'{"x": "\ud800"}', r'{"\ud800": 1}'])
def test_half_of_a_surrogate_pair_is_refused_in_a_spine(tmp_path, row):
    """Python's parser accepts it, and Arrow does not."""
    (tmp_path / "a.json").write_text(f"[{row}]")
    with pytest.raises(BadInput, match="cannot be read as JSON"):
        MultiFileTable.from_files([data_file(tmp_path / "a.json")], {}, Format())


def test_a_preview_names_invalid_unicode(tmp_path):
    """The other columns are still shown."""
    (tmp_path / "a.json").write_text(r'[{"x": "\ud800", "y": 1}]')
    columns = preview(data_file(tmp_path / "a.json"), Format()).columns
    assert [(each.type, each.why) for each in columns] == [
        (None, "has invalid Unicode"),
        ("int", ""),
    ]


@pytest.mark.parametrize("separator", 'é"\\')
def test_an_impossible_separator_line_is_a_title(tmp_path, separator):
    """Arrow takes only ASCII."""
    (tmp_path / "a.csv").write_text(f"sep={separator}\nx,y\n1,2\n", encoding="utf-8")
    table = MultiFileTable.from_files([data_file(tmp_path / "a.csv")], {}, Format())
    assert pa.concat_tables(table.tables()).to_pylist() == [{"x": 1, "y": 2}]
