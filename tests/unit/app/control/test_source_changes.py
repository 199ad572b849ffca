"""Stored rows that do not fit a source's current definition are read correctly, or reported."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pandas as pd
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from tests.conftest import Ran, Tondo

TYPES = {"k": "str", "id": "str", "at": "time", "x": "float", "n": "int", "old": "bool"}
ROWS: list[dict[str, Any]] = [
    {"k": "a", "id": "p", "at": "2024-05-01T08:00:00Z", "x": 1.0, "n": 1, "old": False},
    {"k": "a", "id": "q", "at": "2024-05-02T08:00:00Z", "x": 2.0, "n": 2, "old": False},
]
DAYS = "2024-05-01Z/2024-05-03Z"


@dataclass(frozen=True)
class Definition:
    """A source and its view. ``copies`` are further columns, each with the values of another."""

    options: Mapping[str, Any] = field(default_factory=dict)
    copies: Mapping[str, str] = field(default_factory=dict)
    without: str = ""
    key: str = "k"
    value: str = "x"

    @property
    def columns(self) -> dict[str, str]:
        """Each column, with the one in ``ROWS`` that has its values."""
        return {name: name for name in TYPES if name != self.without} | dict(self.copies)

    def code(self, name: str = "s") -> str:
        """The definitions in Python."""
        schema = {column: TYPES[origin] for column, origin in self.columns.items()}
        options = {"table": "lake.s", "event_time": "at", "schema": schema, **self.options}
        features = f"'sum': f.sum(f.col({self.value!r}))"
        features += ", 'last': f.last(f.col('x'))" * ("sequence" in options)
        return (
            f"import tondo.features as f\n{name} = f.Source({name!r}, **{options!r})\n"
            f"{name}_e = f.Entity('{name}_e', key={self.key!r})\n{name}_v = f.FeatureView("
            f"'{name}_v', entity={name}_e, source={name}, features={{{features}}})\n"
        )

    def rows(self) -> list[dict[str, Any]]:
        """``ROWS`` with its columns."""
        return [{name: row[origin] for name, origin in self.columns.items()} for row in ROWS]


@dataclass(frozen=True)
class Project:
    """Commands on a project in a folder."""

    folder: Path
    tondo: Tondo

    def apply(self, code: str) -> str:
        """Applies definitions; returns the plan."""
        (self.folder / "p").mkdir(exist_ok=True)
        (self.folder / "p/definitions.py").write_text(code)
        ran = self.tondo("apply", self.folder / "p", "--yes")
        assert ran.code == 0, ran.err
        return ran.out

    def load(self, rows: list[dict[str, Any]] | str, *options: str, source: str = "s") -> Ran:
        """Loads rows, or the text of a JSON file."""
        file = self.folder / "rows.json"
        file.write_text(rows if isinstance(rows, str) else "\n".join(map(json.dumps, rows)))
        return self.tondo("features", "ingest", source, file, *options)

    def join(self, key: str = "k", view: str = "s_v") -> tuple[float, str]:
        """The sum of the only entity, and the remarks."""
        spine, out = self.folder / "spine.csv", self.folder / "out.csv"
        spine.write_text(f"{key},event_time\na,2024-06-01T00:00:00Z\n")
        options = ("--spine", spine, "--features", f"{view}:sum", "--out", out)
        ran = self.tondo("features", "join", *options)
        assert ran.code == 0, ran.err
        return float(out.read_text().split(",")[-1].strip() or 0), ran.err


@pytest.fixture
def project(tmp_path: Path, tondo: Tondo) -> Project:
    """An empty project."""
    return Project(tmp_path, tondo)


def changes() -> dict[str, tuple[Definition, Definition, bool]]:
    """Definitions before and after a change, and whether stored rows lack the column ``new``."""
    cases = {}
    options = {
        "event_time": "at",
        "available_at": "at",
        "event_id": "id",
        "sequence": "n",
        "before_image": "old",
    }
    for option, column in options.items():
        both, first = {"new": column}, {"first": column}
        new = Definition({option: "new"}, both)
        cases[f"{option} renamed"] = (Definition({option: "first"}, first), new, True)
        cases[f"{option} other column"] = (Definition({option: column}, both), new, False)
        if option != "event_time":
            added = (Definition(without=column * (column != "at")), new)
            cases[f"{option} added"] = (*added, True)
            cases[f"{option} removed"] = (new, Definition(), False)
    for part, column in {"key": "k", "value": "x"}.items():
        names: dict[str, Any] = {part: "new", "copies": {"new": column}}
        cases[f"{part} renamed"] = (Definition(), Definition(without=column, **names), True)
        before = Definition(copies={"new": column})
        cases[f"{part} other column"] = (before, Definition(**names), False)
    # Rows from before a flag existed cancel nothing.
    flagged = Definition({"before_image": "new"}, {"new": "old"}, without="old")
    cases["before_image added"] = (Definition(without="old"), flagged, False)
    cases["column removed"] = (Definition(), Definition(without="n"), False)
    cases["optional added"] = (Definition(), Definition({"optional": ["x"]}), False)
    return cases


@pytest.mark.sampled
@pytest.mark.parametrize("change", changes())
def test_a_change_is_right_or_reported(project: Project, change: str) -> None:
    """The plan and the readers name the column; the printed command makes the result right."""
    before, after, is_reported = changes()[change]
    project.apply(before.code())
    assert project.load(before.rows()).code == 0
    plan = project.apply(after.code())
    total, remarks = project.join(after.key)
    online = project.tondo("features", "materialize", "s_v").err
    assert ["'new'" in text for text in (plan, remarks, online)] == [is_reported] * 3
    if is_reported:
        (span,) = set(re.findall(r"ingest s FILE --replace (\S+)", remarks))
        load = project.load(after.rows(), "--replace", span.replace("FROM/UNTIL", DAYS))
        assert "tondo features materialize s_v" in load.err
        total, remarks = project.join(after.key)
    assert (total, "lake.s" in remarks) == (3, False)


@pytest.mark.parametrize(
    "after",
    [Definition({"event_time": ""}), Definition(copies={"x": "n"})],
    ids=["event_time removed", "type changed"],
)
def test_a_plan_refuses_a_source_that_no_longer_fits_its_table(
    project: Project, after: Definition
) -> None:
    """No load can repair this."""
    project.apply(Definition().code())
    project.load(ROWS)
    (project.folder / "p/definitions.py").write_text(after.code().replace("f.sum", "f.last"))
    ran = project.tondo("plan", project.folder / "p")
    assert re.search("a new table|another table", ran.out + ran.err)
    assert ran.code != 0


def test_a_load_says_that_stored_rows_have_no_id(project: Project) -> None:
    """They would count twice, so they are only added on request."""
    project.apply(Definition(without="id").code())
    project.load(Definition(without="id").rows())
    project.apply(Definition({"event_id": "id"}).code())
    assert "lake.s already has 2 of these rows" in project.load(ROWS).err
    added = project.load(ROWS, "--allow-duplicates")
    assert "2 of the 4 rows of lake.s have no value in 'id'" in added.err


def test_rows_without_a_time_or_key_are_counted(project: Project) -> None:
    """The load accepted them, because the time was an ordinary column then."""
    copies = {"paid": "at"}
    project.apply(Definition(copies=copies).code())
    first, second = Definition(copies=copies).rows()
    project.load([first | {"paid": None}, second, second | {"k": None}, second | {"k": None}])
    plan = project.apply(Definition({"event_time": "paid"}, copies).code())
    total, remarks = project.join()
    assert total == 2
    for text in (plan, remarks):
        assert "1 of the 4 rows of lake.s has no value in 'paid'" in text
        assert "2 of the 4 rows of lake.s have no value in 'k'" in text


def test_gaps_in_a_table_outside_are_counted(project: Project) -> None:
    """An older file lacks a column, and a time is blank text, which no footer counts as null."""
    folder = project.folder / "outside"
    folder.mkdir()
    pq.write_table(pa.Table.from_pylist(Definition(without="x").rows()), folder / "1.parquet")
    pq.write_table(pa.Table.from_pylist([*ROWS, ROWS[0] | {"at": ""}]), folder / "2.parquet")
    code = Definition({"table": ""}).code().replace("**", f"at=f.Parquet({str(folder)!r}), **")
    plan = project.apply(code)
    total, remarks = project.join()
    assert total == 3
    for text in (plan, remarks, project.tondo("features", "materialize", "s_v").err):
        assert f"1 of the 5 rows of {folder} has no value in 'at'" in text
        assert f"2 of the 5 rows of {folder} were stored before it had the column 'x'" in text


def test_replacing_rows_without_a_time_needs_valid_rows(project: Project) -> None:
    """The table is not emptied, although none of its rows is on any day."""
    project.apply(Definition().code())
    project.load(ROWS)
    project.apply(Definition({"event_time": "new"}, {"new": "at"}).code())
    assert "empty" in project.load([ROWS[0] | {"new": None}], "--replace", "all").err


@pytest.mark.sampled
@pytest.mark.parametrize("span", ["all", DAYS])
def test_replacing_keeps_the_columns_of_another_source(project: Project, span: str) -> None:
    """It is refused until the source and the files have them."""
    wide = Definition(copies={"y": "x"}, value="y")
    project.apply(Definition().code() + wide.code("wide"))
    project.load(wide.rows(), source="wide")
    ran = project.load(ROWS, "--replace", span)
    assert ran.code != 0
    assert "'y' (2, read by source wide, view wide_v)" in ran.err
    assert project.join(view="wide_v")[0] == 3
    project.apply(Definition(copies={"y": "x"}).code() + wide.code("wide"))
    assert project.load([row | {"y": 5} for row in ROWS], "--replace", span).code == 0
    assert project.join(view="wide_v")[0] == 10
    assert project.load([row | {"y": None} for row in ROWS], "--replace", span).code == 0


def test_rows_of_a_narrower_source_are_reported_to_the_wider_one(project: Project) -> None:
    """Their files have the column, but only nulls in it."""
    wide = Definition(copies={"y": "x"}, value="y")
    project.apply(Definition().code() + wide.code("wide"))
    project.load(wide.rows(), source="wide")
    project.load([ROWS[0] | {"at": "2024-05-09T08:00:00Z"}])
    assert "1 of the 3 rows of lake.s were stored without" in project.join(view="wide_v")[1]
    project.load(wide.rows(), "--replace", "all", source="wide")
    project.load([ROWS[0] | {"y": None}], source="wide")
    assert "lake.s" not in project.join(view="wide_v")[1]


def test_replacing_says_that_an_optional_column_loses_values(project: Project) -> None:
    """Only if the replaced rows had any."""
    project.apply(Definition({"optional": ["x"]}).code())
    project.load(ROWS)
    narrow = Definition(without="x").rows()
    remarks = project.load(narrow, "--replace", DAYS).err
    assert "fewer values in 'x' because new rows lack that column: 0 instead of 2" in remarks
    assert "fewer values" not in project.load(narrow, "--replace", DAYS).err


@pytest.mark.parametrize("layout", ["@", "@\n@", "[@, @]", '{"data": [@]}', '@\n{"n": NaN}'])
def test_a_repeated_json_key_is_refused(project: Project, layout: str) -> None:
    """Unless its values are equal, so that none is lost."""
    project.apply(Definition(without="n").code())
    row = '{"k": "a:\\u003a", "at": "2024-05-01T08:00:00Z", "x": 1, "x": %d}'
    assert "duplicate JSON key 'x'" in project.load(layout.replace("@", row % 2)).err
    assert project.load(layout.replace("@", row % 1)).code == 0


def test_a_repeated_json_key_is_ignored_if_it_is_not_loaded(project: Project) -> None:
    """No stored value depends on it."""
    project.apply(Definition().code())
    row = '{"k": "a", "at": "2024-05-01T08:00:00Z", "x": 1, "%s": 1, "%s": 2}\n'
    assert project.load(row % ("z", "z") * 2).code == 0
    assert "line 1: duplicate JSON key 'n'" in project.load(row % ("n", "n") * 2).err


def monthly_rows(change: Mapping[str, Any]) -> list[dict[str, Any]]:
    """A row for most days of three months, with the change applied to February."""
    return [
        ROWS[0] | {"at": f"2024-0{month}-{day:02}T08:00:00Z", **(change if month == 2 else {})}
        for month in (1, 2, 3)
        for day in range(1, 29)
    ]


@pytest.mark.sampled
@pytest.mark.parametrize("route", ["one load", "later load", "replace", "external"])
@pytest.mark.parametrize(
    ("change", "remark"),
    [
        ({"k": "v1.0"}, ""),
        ({"k": "12.0"}, "k is formatted as a float"),
        ({"k": "1.5E+12"}, "digits were lost"),
        ({"k": "a "}, "k has leading or trailing whitespace"),
        ({"x": None}, "no value in 'x'"),
    ],
)
def test_a_damaged_month_is_reported_however_it_arrives(
    project: Project, route: str, change: Mapping[str, Any], remark: str
) -> None:
    """An ordinary month gets no remark."""
    rows = monthly_rows(change)
    if route == "external":
        remarks = join_external(project, rows)
    else:
        project.apply(Definition().code())
        if route != "one load":
            project.load(monthly_rows({}) if route == "replace" else rows[:28])
            rows = rows[28:56]
        options = ["--replace", "2024-02-01/2024-03-01"] * (route == "replace")
        remarks = project.load(rows, *options).err
    assert remark in remarks
    assert remark or not re.search("no value|Keys and ids|identical to another", remarks)


def join_external(project: Project, *files: list[dict[str, Any]]) -> str:
    """The remarks of a join with a folder of Parquet files."""
    folder = project.folder / "outside"
    folder.mkdir()
    for number, rows in enumerate(files):
        pq.write_table(pa.Table.from_pylist(rows), folder / f"{number}.parquet")
    code = Definition({"table": ""}).code()
    project.apply(code.replace("**", f"at=f.Parquet({str(folder)!r}), **"))
    return project.join()[1]


def test_an_external_file_that_was_written_twice_is_reported(project: Project) -> None:
    """That happens when to_parquet runs again on a partitioned folder."""
    assert "2 rows identical to another" in join_external(project, ROWS, ROWS)


def test_a_replacement_that_empties_a_column_is_reported(project: Project) -> None:
    """Also if no view reads it yet."""
    project.apply(Definition().code())
    project.load(ROWS)
    ran = project.load([row | {"n": None} for row in ROWS], "--replace", "all")
    assert "fewer values in 'n'" in ran.err


@pytest.mark.parametrize("suffix", ["parquet", "feather"])
def test_a_spine_from_pandas(project: Project, suffix: str) -> None:
    """Its periods keep their meaning. Padded keys, and a time before the load, get remarks."""
    project.apply(Definition().code())
    project.load(ROWS)
    spine, out = project.folder / f"spine.{suffix}", project.folder / "out.csv"
    months = pd.PeriodIndex(["2025-03", None], freq="M")
    rows = pd.DataFrame({"k": ["a", " a"], "event_time": ROWS[0]["at"], "month": months})
    getattr(rows, f"to_{suffix}")(spine)
    options = ("--spine", spine, "--features", "s_v:sum", "--out", out, "--as-of", "2020-01-01")
    remarks = project.tondo("features", "join", *options).err
    assert "in the spine, column k has leading or trailing whitespace" in remarks
    assert "lake.s was not loaded yet" in remarks
    assert list(pd.read_csv(out)["month"].fillna("")) == ["2025-03", ""]


def test_a_renamed_column_that_only_a_model_reads_is_reported(project: Project) -> None:
    """By the plan and by the training."""
    rows = [row | {"id": str(n), "n": n % 7} for n, row in enumerate(monthly_rows({}))]
    project.apply(Definition().code())
    project.load(rows[:20])
    (project.folder / "p/models/m").mkdir(parents=True)
    (project.folder / "p/models/m/model.py").write_text(
        "from tondo.training import *\nMODEL = CanvasModel('p.m', 'all', Spine('lake.s', 'at', "
        "'qty'), RandomSplit('id', 0.2, 0.2), answer='value', rounds=2)"
    )
    renamed = Definition(copies={"qty": "n"}, without="n").code()
    plan = project.apply(f"{renamed}service = f.FeatureService('all', [s_v])")
    assert "20 existing rows in table lake.s have no values for 'qty'" in plan
    project.load([row | {"qty": row["n"]} for row in rows[20:]])
    ran = project.tondo("train", "p.m", "--local")
    assert "20 of the 84 rows of lake.s were stored without the column 'qty'" in ran.out + ran.err


def test_seconds_that_are_read_as_milliseconds_get_a_remark(project: Project) -> None:
    """They land in January 1970."""
    project.apply(Definition({"times": "ms"}).code())
    assert "1970" not in project.load([ROWS[0] | {"at": 1_740_000_000_000}]).err
    assert "early 1970" in project.load([ROWS[0] | {"at": 1_740_000_000}]).err


def test_appended_arrow_streams_are_all_loaded(project: Project) -> None:
    """Arrow's own reader stops after the first."""
    project.apply(Definition().code())
    path, table = project.folder / "rows.arrow", pa.Table.from_pylist(ROWS)
    for _ in range(3):
        with path.open("ab") as file, pa.ipc.new_stream(file, table.schema) as writer:
            writer.write_table(table)
    project.tondo("features", "ingest", "s", path)
    assert project.join()[0] == 9


def test_labels_with_dates_only_get_a_remark_on_the_last_day(project: Project) -> None:
    """Its hint includes that day. The period takes its zone from --times."""
    project.apply(Definition().code())
    project.load(monthly_rows({}))
    out = project.folder / "out.csv"
    options = ["--features", "s_v:sum", "--out", out, "--label", "s:x", "--times", "Etc/GMT+8"]
    options += ["--from", "2024-01-01", "--until", "2024-01-29", "--within"]
    assert "use --within 74h" in project.tondo("features", "join", *options, "3d").err
    assert pd.read_csv(out)["label"].isna().all()
    project.tondo("features", "join", *options, "74h")
    assert list(pd.read_csv(out)["label"]) == [1]


@pytest.mark.parametrize(
    ("excluded", "is_reported"), [("Test", True), ("test", False), ("x", False)]
)
def test_a_misspelled_text_in_a_rule_is_reported(
    project: Project, excluded: str, is_reported: bool
) -> None:
    """A rule that just has nothing to reject is not."""
    rule = f"expect={{'real': f.col('id') != {excluded!r}}}, **"
    project.apply(Definition().code().replace("**", rule))
    remarks = project.load(monthly_rows({"id": "test"}) * 2).err
    assert ("matches no row" in remarks) == is_reported


def test_a_load_says_that_another_source_shares_its_table(project: Project) -> None:
    """As after copying a source without changing its table."""
    project.apply(Definition().code())
    assert "another source" not in project.load(ROWS[:1]).err
    project.apply(Definition().code() + Definition().code("t"))
    assert "another source also reads lake.s" in project.load(ROWS[1:], source="t").err
