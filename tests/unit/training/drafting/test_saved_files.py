"""A file as people save it gives the project of the clean file, or a question."""

from __future__ import annotations

import json
import re
import runpy
import subprocess
from collections.abc import Callable, Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import Any
from zoneinfo import ZoneInfo

import pyarrow as pa
import pyarrow.feather as feather
import pyarrow.parquet as pq
import pytest

from tests.support.features.workbooks import write_workbook
from tests.support.findings.texts import finding_texts
from tests.support.training.drafting.saved_files import (
    START,
    Row,
    bookings,
    draft,
    loaded,
    local,
    write,
)
from tondo import open as open_store
from tondo.app.errors import BadInput
from tondo.app.projects.starter.service.templates import create_project
from tondo.features.reading.format import Format
from tondo.training.drafting.options.column_names import find_column
from tondo.training.drafting.read.stage import read_tables


def code_of(project: Path) -> str:
    """The definitions and the model, without the options for reading files."""
    text = "".join(
        path.read_text() for path in (project / "definitions.py", *project.glob("models/*/*.py"))
    )
    return re.sub(
        r"    (times|dates|units|read_as|optional|sheet)=(.*,\n|\{\n(.*\n)*?    \},\n)", "", text
    )


def assert_like_clean(folder: Path, rows: Sequence[Row], *data: Path, **options: str) -> str:
    """Checks that files give the project of a clean file with the rows, and load as those rows."""
    draft(folder / "clean", write(folder / "original" / "bookings.csv", rows))
    said = draft(folder / "project", *data, **options)
    assert code_of(folder / "project") == code_of(folder / "clean")
    assert loaded(folder / "project") == rows
    return said


SPELLINGS: dict[str, tuple[str, Callable[[Any], Any]]] = {
    "month name": ("booked_at", lambda at: f"{at.day} {at:%b %Y %H:%M}"),
    "american": ("booked_at", lambda at: f"{at:%B} {at.day}, {at:%Y %I:%M %p}"),
    "day first": ("booked_at", lambda at: f"{at:%d.%m.%Y %H:%M}"),
    "short year": ("booked_at", lambda at: f"{at.month}/{at.day}/{at:%y %I:%M %p}"),
    "short year, day first": ("booked_at", lambda at: f"{at:%d/%m/%y %H:%M}"),
    "serial": ("booked_at", lambda at: f"{at.timestamp() / 86_400 + 25_569:.10f}"),
    "digits": ("booked_at", lambda at: f"{at:%Y%m%d%H%M%S}"),
    "seconds": ("booked_at", lambda at: int(at.timestamp())),
    "milliseconds": ("booked_at", lambda at: int(at.timestamp()) * 1_000),
    "dollars": ("price", lambda price: f"${price:,.2f}"),
    "euros": ("price", lambda price: f"{price}\u00a0€"),
    "percent": ("discount", lambda share: f"{share:.1%}"),
    "unit": ("nights", lambda nights: f"{nights} nights"),
    "whole with point": ("nights", float),
}


@pytest.mark.sampled
@pytest.mark.parametrize("spelling", SPELLINGS)
def test_a_column_in_another_spelling_gives_the_same_project(tmp_path: Path, spelling: str) -> None:
    """Dates, currencies, percentages and units."""
    column, spell = SPELLINGS[spelling]
    rows = bookings()
    saved = write(tmp_path / "bookings.csv", [{**row, column: spell(row[column])} for row in rows])
    assert_like_clean(tmp_path, rows, saved)


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("column", "text"),
    [
        *(("price", text) for text in ("-", "#DIV/0!", "12.5.0", "1O5.20", "about 90", "€90")),
        *(("nights", text) for text in ("?", "two", "3x")),
        *(("booked_at", text) for text in ("-", "2025-02-31", "2025-0201", "2052-02-01 10:00:00")),
        *(("cancelled", text) for text in ("n/a", "yse", " ")),
        *(("hotel", text) for text in ("#N/A", "Airprot")),
    ],
)
def test_a_dirty_cell_is_named_and_read_as_empty(tmp_path: Path, column: str, text: str) -> None:
    """The project is that of a file in which the cell is empty, and still has its event time."""
    rows, dirty = bookings(), bookings()
    rows[100][column], dirty[100][column] = None, text
    said = assert_like_clean(tmp_path, rows, write(tmp_path / "bookings.csv", dirty))
    assert f"bookings.csv, row 101: {column} is {text!r}" in said
    assert 'event_time="booked_at"' in code_of(tmp_path / "project")


@pytest.mark.parametrize(
    ("form", "text"), [("%Y%m%d", "20250231"), ("%Y%m%d", "2025021"), ("%Y%m%d%H%M%S", "0")]
)
def test_a_dirty_cell_does_not_hide_times_in_digits(tmp_path: Path, form: str, text: str) -> None:
    """The other numbers are still recognized."""
    rows = [{"booked_at": f"{row['booked_at']:{form}}", "x": 1} for row in bookings()]
    rows[7]["booked_at"] = text
    (table,) = read_tables([write(tmp_path / "a.csv", rows)], Format())
    assert (table.columns["booked_at"].dtype, table.columns["booked_at"].non_null_count) == (
        "time",
        239,
    )
    assert f"row 8: booked_at is {text!r}" in str(table.findings[0])


def test_infinity_is_a_number(tmp_path: Path) -> None:
    """Even where it is frequent, as for intervals without an end."""
    path = write(tmp_path / "a.csv", [{"until": value, "x": 1} for value in ["inf", 2.5] * 9])
    assert read_tables([path], Format())[0].columns["until"].dtype == "float"


def test_labels_in_several_spellings_are_one(tmp_path: Path) -> None:
    """Case, spaces, the form of accents, and other words for yes and no make no difference."""
    rows, saved = bookings(), bookings()
    for number, row in enumerate(saved[::3]):
        text = row["cancelled"]
        row["cancelled"] = (text.title(), f" {text}", text[0].upper(), str(text == "yes"))[
            number % 4
        ]
        row["hotel"] = (row["hotel"].upper(), row["hotel"].replace("á", "a\u0301") + " ")[
            number % 2
        ]
    said = assert_like_clean(tmp_path, rows, write(tmp_path / "bookings.csv", saved))
    assert "usual spelling" in said


@pytest.mark.parametrize(
    ("name", "values"),
    [
        ("children", ["0", "1", "2"] * 60 + ["3+"] * 3),
        ("invoice_no", [*map(str, range(500, 700)), "C501", "C502"]),
        ("zip", [f"{number:05}" for number in range(9_900, 10_100)]),
        ("link_id", ["aB", "Ab"] * 50),
        ("grade", ["A", "F", "N", "T"] * 30),
        ("plan", ["Plan A", "Plan B"] * 50 + ["Plan C"]),
        ("fee", ["$5", "€6", "$7.50"] * 30),
    ],
)
def test_texts_that_are_meant_as_they_are_stay(
    tmp_path: Path, name: str, values: list[str]
) -> None:
    """Codes, categories and amounts in several currencies are not corrected."""
    path = write(tmp_path / "a.csv", [{name: value, "x": 1} for value in values])
    assert read_tables([path], Format())[0].columns[name].values.to_pylist() == values


def test_numbers_are_times_only_with_evidence(tmp_path: Path) -> None:
    """A salary can look like a spreadsheet's date; the option decides."""
    rows = [{"start": 45_000 + 7 * n % 300, "spend_to_date": 45_000 + n} for n in range(99)]
    path = write(tmp_path / "a.csv", rows)
    (table,) = read_tables([path], Format())
    assert table.schema() == {"start": "int", "spend_to_date": "int"}
    assert "--time start" in table.unread_times[0].hint()
    (table,) = read_tables([path], Format(), time="Start")
    assert table.columns["start"].values[0].as_py() == datetime(2023, 3, 15, tzinfo=UTC)


@pytest.mark.parametrize(
    ("column", "spell", "value", "option"),
    [
        (
            "booked_at",
            lambda at: f"{at.day % 12 + 1:02}/{at:%m/%Y}",
            "04/01/2025",
            ("dates", "day-first"),
        ),
        ("nights", lambda nights: f"{nights},250", ",250", ("decimal", ".")),
    ],
)
def test_an_ambiguous_value_is_a_question(
    tmp_path: Path, column: str, spell: Callable[[Any], str], value: str, option: tuple[str, str]
) -> None:
    """It names the row, the value and an option, with which the project is written."""
    kept = ("hotel", "booked_at", "nights", "cancelled")
    rows = [
        {**{name: row[name] for name in kept}, column: spell(row[column])} for row in bookings()
    ]
    path = write(tmp_path / "bookings.csv", rows)
    with pytest.raises(BadInput, match=f"bookings.csv, row 1: {column} is .*{value}") as error:
        draft(tmp_path / "project", path)
    assert "--{} {}".format(*option) in error.value.hint
    assert not (tmp_path / "project").exists()
    draft(tmp_path / "project", path, **dict([option]))


def test_dates_that_cannot_be_read_do_not_become_categories(tmp_path: Path) -> None:
    """The model would be tested on random rows."""
    rows = [{**row, "booked_at": f"{row['booked_at']:%Y-%m-%d %H:%M} CST"} for row in bookings()]
    with pytest.raises(BadInput, match="row 1: booked_at is '2025-01-03 00:00 CST'"):
        draft(tmp_path / "project", write(tmp_path / "bookings.csv", rows))


@pytest.mark.sampled
@pytest.mark.parametrize("ending", ["parquet", "arrow", "xlsx", "json"])
def test_times_without_a_zone_are_read_as_in_a_csv_file(tmp_path: Path, ending: str) -> None:
    """The assumed zone is named. A workbook's sheet is kept for later loads."""
    rows, path = bookings(), tmp_path / f"bookings.{ending}"
    naive = [{name: local(value) for name, value in row.items()} for row in rows]
    if ending == "xlsx":
        cells = [list(rows[0]), *(list(row.values()) for row in rows)]
        write_workbook(path, {"About": [["Bookings"]], "Rows": cells})
    elif ending == "json":
        path.write_text(json.dumps(naive, default=str))
    else:
        (pq.write_table if ending == "parquet" else feather.write_feather)(
            pa.Table.from_pylist(naive), path
        )
    assert "read as UTC" in assert_like_clean(tmp_path, rows, path, sheet="Rows")


@pytest.mark.sampled
@pytest.mark.parametrize(
    "name",
    [
        "bookings_{:%Y-%m}.csv",
        "{:%Y%m} Bookings.csv",
        "bookings/{:%Y-%m}.csv",
        "bookings/{:%Y/%m}/rows.csv",
    ],
)
@pytest.mark.parametrize("as_folder", [False, True])
def test_a_file_per_month_is_one_table(tmp_path: Path, name: str, as_folder: bool) -> None:
    """February has its columns in another order, and January lacks one."""
    rows, files = bookings(), []
    for month in (1, 2, 3):
        part = [row for row in rows if row["booked_at"].month == month]
        for row in part if month == 1 else ():
            row["discount"] = None
        columns = [n for n in rows[0] if (month, n) != (1, "discount")][:: -1 if month == 2 else 1]
        path = tmp_path / "export" / name.format(part[0]["booked_at"])
        files.append(write(path, [{n: row[n] for n in columns} for row in part], "Total,9\n"))
    data = [tmp_path / "export"] if as_folder or "rows" in name else files
    said = draft(tmp_path / "project", *data)
    assert "bookings combines 3 files" in said
    assert "discount is missing from" in said
    assert loaded(tmp_path / "project") == rows


def test_numbered_files_with_other_columns_are_other_tables(tmp_path: Path) -> None:
    """So are the folders in a folder, and versions of one file."""
    for name in ("y_v1", "y_v2"):
        write(tmp_path / f"{name}.csv", [{"id": 1, "e": 2}])
    for name, column in (("table1", "a"), ("table2", "b"), ("x/part-0", "c"), ("y/part-0", "d")):
        write(tmp_path / f"{name}.csv", [{"id": 1, column: 2}])
    names = [table.name for table in read_tables([tmp_path], Format())]
    assert names == ["table1", "table2", "x", "y", "y_v1", "y_v2"]


@pytest.mark.thorough
def test_the_project_ingests_its_files_as_they_were_drafted(tmp_path: Path) -> None:
    """Totals become no event, and the stored source has all that is needed to read the files."""
    rows = [{**row, "price": f"${row['price']}"} for row in bookings()]
    rows[3]["nights"], rows[4]["cancelled"] = "#REF!", "YES"
    first = [{name: row[name] for name in row if name != "discount"} for row in rows[:80]]
    write(tmp_path / "export" / "bookings_1.csv", first, "Total,,,$9,9,\n")
    write(tmp_path / "export" / "bookings_2.csv", rows[80:])
    draft(tmp_path / "trips", tmp_path / "export")
    store = open_store(tmp_path / "home")
    store.apply(tmp_path / "trips")
    report = store.ingest("bookings", tmp_path / "trips" / "data" / "bookings")
    assert (report["rows"], report["malformed"]) == (240, 0)
    assert "skipped row 81 with totals" in " ".join(finding_texts(report))


@pytest.mark.parametrize(
    ("spelling", "found"),
    [
        ("Größe (cm)", "people.grösse_cm"),
        ("grosse", "people.grösse_cm"),
        ("Sepal.Length", "people.sepal_length"),
        ("People.Sepal.Length", "people.sepal_length"),
        ("people.csv.sepal length", "people.sepal_length"),
        ("isactive", "people.is_active"),
        ("Price (net)", "people.price_net"),
        ("visits.AGE", "visits.age"),
        ("age", "is in several tables"),
        ("Price", "matches several columns"),
        ("Fee ($)", "too similar to 'Fee (€)'"),
        ("Height", "column 'Height' not found"),
    ],
)
def test_a_column_is_found_as_the_header_spells_it(
    tmp_path: Path, spelling: str, found: str
) -> None:
    """A spelling that fits several columns is refused."""
    headers = ["Größe (cm)", "Sepal.Length", "Is Active?", "Price (net)", "Price (gross)", "Age"]
    write(tmp_path / "people.csv", [dict.fromkeys([*headers, "Fee ($)", "Fee (€)"], 1)])
    write(tmp_path / "visits.csv", [{"age": 1, "x": 1}])
    tables = read_tables([tmp_path], Format())
    if " " in found:
        with pytest.raises(BadInput, match=re.escape(found)):
            find_column(tables, spelling, "--predict")
    else:
        table, column = find_column(tables, spelling, "--predict")
        assert f"{table.name}.{column.name}" == found


def test_options_take_the_spelling_of_the_header(tmp_path: Path) -> None:
    """Both --predict and --time."""
    rows = [{name.replace("_", " ").title(): v for name, v in row.items()} for row in bookings()]
    path = write(tmp_path / "bookings.csv", rows)
    assert_like_clean(tmp_path, bookings(), path, predict="Bookings.Cancelled", time="Booked At")


def test_calendar_features_use_the_named_zone(tmp_path: Path) -> None:
    """Without a zone, the output says that they use UTC. Days have no hour, despite summer time."""
    path, zone = write(tmp_path / "bookings.csv", bookings()), "America/Denver"
    assert "Calendar features use UTC" in draft(tmp_path / "utc", path)
    assert "UTC" not in draft(tmp_path / "local", path, times=zone)
    view = runpy.run_path(str(tmp_path / "local" / "definitions.py"))["this_cancelled"]
    request = {name: bookings()[0][name] for name in view.request}
    features = view.test(request, at=datetime(2025, 7, 6, 22, tzinfo=ZoneInfo(zone)))
    assert (features["weekday"], features["hour"]) == (6, 22)
    days = [{**row, "booked_at": row["booked_at"].date()} for row in bookings()]
    draft(tmp_path / "days", write(path, days), times=zone)
    assert ".hour()" not in code_of(tmp_path / "days")


def test_git_ignores_data_and_local_state(tmp_path: Path) -> None:
    """Except a template's sample data. An existing .gitignore stays as it is."""
    draft(tmp_path / "own", write(tmp_path / "bookings.csv", bookings()))
    create_project(tmp_path / "made", "classification", START)
    for project in (tmp_path / "own", tmp_path / "made"):
        (project / ".tondo").mkdir()
        (project / ".tondo" / "key").touch()
        subprocess.run(["git", "init", "-q"], cwd=project, check=True, capture_output=True)
        command = ["git", "ls-files", "--others", "--exclude-standard"]
        names = subprocess.check_output(command, cwd=project, text=True).split()
        assert "definitions.py" in names
        assert not any(name.startswith(".tondo/") for name in names)
        assert any(name.startswith("data/") for name in names) == (project.name == "made")
    (tmp_path / "new").mkdir()
    (tmp_path / "new" / ".gitignore").write_text("$secret\n")
    create_project(tmp_path / "new", "classification", START)
    assert (tmp_path / "new" / ".gitignore").read_text() == "$secret\n"
