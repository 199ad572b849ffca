"""A column without a name is unnamed_1 in every format, unless it only numbers the rows."""

from datetime import UTC, datetime

import pandas as pd
import pyarrow as pa
import pytest

from tests.support.features.workbooks import write_workbook
from tondo.features.reading.files import data_file
from tondo.features.reading.format import Format
from tondo.features.reading.preview import preview
from tondo.features.reading.table import MultiFileTable, TypedRows

DAYS = [datetime(2025, 3, day, tzinfo=UTC) for day in (1, 2, 3)]
FORMAT = Format(times="UTC")
WRITERS = {
    "a.csv": lambda frame, path: frame.to_csv(path),
    "a.parquet": lambda frame, path: frame.to_parquet(path, index=True),
    "a.arrow": lambda frame, path: _write_arrow(pa.table(frame.set_axis([*frame.index])), path),
    "columns.json": lambda frame, path: frame.to_json(path, date_format="iso"),
    "index.json": lambda frame, path: frame.to_json(path, orient="index", date_format="iso"),
    "split.json": lambda frame, path: frame.to_json(path, orient="split", date_format="iso"),
    "a.ndjson": lambda frame, path: frame.reset_index(names="").to_json(
        path, orient="records", lines=True, date_format="iso"
    ),
    "a.xlsx": lambda frame, path: write_workbook(
        path, {"A": [[None, *frame], *frame.itertuples()]}
    ),
}


def _write_arrow(table, path):
    with pa.ipc.new_file(path, table.schema) as writer:
        writer.write_table(table)


def saved(folder, name, index):
    """A file as pandas saves a frame with this index."""
    WRITERS[name](pd.DataFrame({"sales": [5, 9, 2], "heat": [1.5, 2.5, 0.5]}, index), folder / name)
    return data_file(folder / name)


def read(file, schema):
    """The columns of a file."""
    return pa.concat_tables(TypedRows.from_file(file, schema, FORMAT).tables()).to_pydict()


@pytest.mark.parametrize("name", WRITERS)
def test_an_index_of_dates_is_a_column(tmp_path, name):
    """For a preview, a load and a spine."""
    file = saved(tmp_path, name, DAYS)
    types = {column.name: column.type for column in preview(file, FORMAT).columns}
    assert types == {"unnamed_1": "time", "sales": "int", "heat": "float"}
    assert read(file, {"unnamed_1": "time", "sales": "int"}) == {
        "unnamed_1": DAYS,
        "sales": [5, 9, 2],
    }
    spine = MultiFileTable.from_files([file], {"unnamed_1": "time"}, FORMAT)
    assert pa.concat_tables(spine.tables())["unnamed_1"].to_pylist() == DAYS


@pytest.mark.parametrize("name", WRITERS)
def test_row_numbers_are_read_only_if_they_are_declared(tmp_path, name):
    """As a feature, they would give away a sorted label."""
    file = saved(tmp_path, name, [7, 0, 3])
    assert "unnamed_1" not in [column.name for column in preview(file, FORMAT).columns]
    assert read(file, {"unnamed_1": "int"}) == {"unnamed_1": [7, 0, 3]}


def test_names_skip_those_that_are_taken_and_empty_columns_get_none(tmp_path):
    """A repeated header is still recognized."""
    (tmp_path / "a.csv").write_text(",Unnamed: 1,,x,\n" + "a,b,c,1,\n,Unnamed: 1,,x,\na,b,c,2,\n")
    columns = preview(data_file(tmp_path / "a.csv"), FORMAT).columns
    assert [column.name for column in columns] == ["unnamed_2", "Unnamed: 1", "unnamed_3", "x"]
    assert columns[-1].values == [1, 2]


@pytest.mark.parametrize(
    ("above", "names"),
    [
        (",,sales", ["unnamed_1", "unnamed_2", "sales"]),
        ("Report,,\nday,,sales\n2025-02-01,a,", ["day", "unnamed_1", "sales"]),
        ("Report,of June,\nday,2024,2025", ["day", "2024", "2025"]),
    ],
)
def test_a_full_row_of_data_is_not_taken_for_the_header(tmp_path, above, names):
    """Without a schema, only the cells tell which row is the header."""
    (tmp_path / "a.csv").write_text(f"{above}\n2025-03-01,a,1.5\n2025-03-02,b,2.5\n")
    assert [each.name for each in preview(data_file(tmp_path / "a.csv"), FORMAT).columns] == names
