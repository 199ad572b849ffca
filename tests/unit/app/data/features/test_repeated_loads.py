"""Loading the same events again never counts them twice, and equal events are never dropped."""

from __future__ import annotations

import gzip
import json
import random
import re
import shlex
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pyarrow as pa
import pyarrow.csv as csv
import pyarrow.parquet as pq
import pytest

import tondo as api
import tondo.features as f
from tests.support.findings.texts import finding_texts
from tondo.app.installation.compose import open_platform
from tondo.features.findings.reporting import FindingError

pytestmark = pytest.mark.filterwarnings("ignore::tondo.features.findings.reporting.TondoWarning")
START = datetime(2025, 3, 1, tzinfo=UTC)
SCHEMA = pa.schema(
    {"id": pa.string(), "k": pa.string(), "t": pa.timestamp("us", "UTC"), "x": pa.int64()}
)


def event(number, **values):
    row = {"id": f"e{number}", "k": "a", "t": START + timedelta(hours=number), "x": number + 1}
    return row | values


class Shop:
    """A project with one source, whose rule rejects a negative ``x``."""

    def __init__(self, command, folder):
        self.command, self.folder, self.store = command, folder, api.open()

    def apply(self, options="", columns="", spec="", feature="f.count()"):
        project = self.folder / "p"
        project.mkdir(exist_ok=True)
        (project / "project.yaml").write_text(
            f"{{apiVersion: tondo/v1, kind: Project, metadata: {{name: p}}, spec: {{{spec}}}}}"
        )
        (project / "definitions.py").write_text(
            "import tondo.features as f\n"
            "options = dict(event_time='t', expect={'positive': f.col('x') > 0})\n"
            f"schema = dict(id=str, k=str, t='time', x=int, {columns})\n"
            f"options = {{k: v for k, v in (options | dict({options})).items() if v}}\n"
            "s = f.Source('s', table='lake.s', schema=schema, **options)\n"
            "v = f.FeatureView('v', entity=f.Entity('e', key='k'), source=s, "
            f"features=dict(y={feature}))\n"
        )
        self.store.apply(project)
        return self

    def export(self, rows, name):
        path, extra = self.folder / name, [n for n in rows[0] if n not in SCHEMA.names]
        schema = pa.schema([*SCHEMA, *(pa.field(name, pa.int64()) for name in extra)])
        table = pa.Table.from_pylist(rows, schema)
        path.parent.mkdir(exist_ok=True)
        if path.suffix == ".parquet":
            pq.write_table(table, path)
        elif path.suffix == ".jsonl":
            path.write_text("".join(json.dumps(row, default=str) + "\n" for row in rows))
        else:
            with (gzip.open if path.suffix == ".gz" else open)(path, "wb") as file:
                csv.write_csv(table, file)
        return path

    def rows(self, table="lake.s", columns=SCHEMA.names):
        lake = open_platform().lake()
        rows = lake.scan(table, columns=columns).to_pylist() if table in lake.tables() else []
        return Counter(tuple(row.values()) for row in rows)

    def state(self):
        lake = open_platform().lake()
        snapshots = {name: lake.describe(name).snapshot for name in lake.tables()}
        files = sorted(Path(lake.folder("lake.s")).parent.rglob("*.parquet"))
        return {name: id for name, id in snapshots.items() if id}, files

    def refusal(self, rows, code="duplicate-rows", **options):
        """Loads rows that must be refused without a trace, and returns the hint."""
        before = self.state()
        with pytest.raises(FindingError, match=f"nothing was loaded, because of .*{code}") as error:
            self.store.ingest("s", rows, **options)
        assert self.state() == before
        return error.value.hint

    def follow(self, hint, action, rows):
        """Runs the Python call that a hint prints for an action."""
        call = re.search(rf"To {action} .*\n +In Python: (.*)", hint)[1]
        return eval(call, {"store": self.store, "rows": rows})


@pytest.fixture
def shop(tondo, tmp_path):
    return Shop(tondo, tmp_path)


def counted(rows):
    return Counter(tuple(row[name] for name in SCHEMA.names) for row in rows)


@pytest.mark.parametrize(
    "seed", [0, *(pytest.param(n, marks=pytest.mark.thorough) for n in (1, 2, 3))]
)
@pytest.mark.parametrize("ids", ["none", "all", "some"])
def test_exports_of_one_history_never_count_an_event_twice(shop, ids, seed):
    """Any window of the history may arrive in any format, order and number of times."""
    draw, history = random.Random(f"{ids}{seed}"), []
    for number in range(12):
        row = event(number, x=-1) if draw.random() < 0.2 else event(number)
        if ids == "none" or (ids == "some" and draw.random() < 0.3):
            history.append([row | {"id": None}] * draw.choice([1, 1, 2]))
        else:
            history.append([row])
    options, seen, has_extra = "" if ids == "none" else "event_id='id'", set(), False
    shop.apply(options)
    for step in range(7):
        if step == 4 and seed % 2 == 0:
            has_extra = bool(shop.apply(options, "extra=int"))
        start = draw.randrange(12)
        window = range(start, min(12, start + draw.randint(1, 7)))
        rows = [row | ({"extra": 1} if has_extra else {}) for n in window for row in history[n]]
        draw.shuffle(rows)
        suffix = draw.choice(["csv", "csv.gz", "parquet", "jsonl", "frame"])
        data = rows if suffix == "frame" else shop.export(rows, f"{step}.{suffix}")
        valid = [row for n in seen & {*window} for row in history[n] if row["x"] > 0]
        lacks_extra = (
            {t for t, extra in shop.rows(columns=["t", "extra"]) if not extra} if has_extra else ()
        )
        if any(row["id"] is None or row["t"] in lacks_extra for row in valid):
            hint = shop.refusal(data, "(duplicate-rows|missing-history)", again=True)
            shop.follow(hint, "replace", data)
        else:
            shop.store.ingest("s", data, again=draw.random() < 0.5)
        seen |= {*window}
        expected = [row for n in seen for row in history[n]]
        assert shop.rows() == counted(row for row in expected if row["x"] > 0)
        assert shop.rows("lake.s_dead_letters") == counted(r for r in expected if r["x"] < 0)


@pytest.mark.parametrize(("action", "count"), [("replace", 3), ("add", 4)])
@pytest.mark.parametrize("route", ["", "--stream", "folder"])
def test_the_commands_of_a_refusal_work_as_printed(shop, route, action, count):
    shop.apply("stream='s'" * (route == "--stream"))
    old, new = (shop.export([event(n), event(n + 1)], f"my rows/{n}.csv") for n in (0, 1))
    arguments = ["features", "ingest", "s", "--times", "UTC", *[route] * (route == "--stream")]
    assert shop.command(*arguments, old).code == 0
    before, refused = (
        shop.state(),
        shop.command(*arguments, new.parent if route == "folder" else new),
    )
    assert refused.code != 0
    assert shop.state() == before
    command = re.search(rf"To {action} .*: tondo (.*)", refused.err)[1]
    assert shop.command(*shlex.split(command)).code == 0
    assert shop.rows().total() == count


def test_the_same_file_is_added_again_only_on_request(shop):
    rows = [event(0), event(0)]
    shop.apply(spec="findings: {error: [duplicate-rows]}").store.ingest("s", rows)
    assert shop.store.ingest("s", rows)["nothingToDo"]
    result = shop.follow(shop.refusal(rows, again=True), "add", rows)
    assert (result["rows"], result["doubled"], shop.rows().total()) == (2, 2, 4)


def test_an_export_with_fewer_columns_or_with_ids_is_recognized(shop):
    shop.apply("optional=['id']").store.ingest("s", [event(0), event(1, id=None)])
    shop.refusal([{name: event(0)[name] for name in "ktx"}])
    shop.apply("event_id='id'").refusal([event(1)])


def test_a_file_that_is_read_again_in_another_zone_is_refused(shop):
    (file := shop.folder / "rows.csv").write_text("id,k,t,x\n,a,2025-03-01 12:00,1\n")
    shop.apply().store.ingest("s", file, times="UTC")
    shop.follow(shop.refusal(file, again=True, times="Asia/Tokyo"), "replace", file)
    assert shop.rows(columns=["t"]) == Counter([(START + timedelta(hours=3),)])


@pytest.mark.parametrize("suffix", ["csv", "parquet"])
def test_of_two_simultaneous_loads_of_the_same_rows_only_one_counts(shop, suffix):
    rows = [event(n) for n in range(9)]
    files = [shop.apply().export(rows, name) for name in ("a.csv", f"b.{suffix}")]
    with ThreadPoolExecutor(2) as pool:
        loads = [pool.submit(api.open().ingest, "s", file) for file in files]
    errors = [error for load in loads if (error := load.exception())]
    assert [type(error) for error in errors] == [FindingError] * (suffix == "parquet"), errors
    assert shop.rows() == counted(rows)


def sales(draw, count):
    """Rows of one day, of which a few are equal."""
    return [event(0, id=None, x=draw.randint(1, 600)) for _ in range(count)]


def test_a_few_equal_rows_at_the_boundary_are_separate_events(shop):
    draw = random.Random(1)
    morning, evening = sales(draw, 60), sales(draw, 60)
    assert counted(morning) & counted(evening)
    shop.apply().store.ingest("s", morning)
    shop.refusal(morning[20:] + evening)
    findings = shop.store.ingest("s", evening)["findings"]
    assert [(each["code"], each["severity"]) for each in findings] == [
        ("duplicate-rows", "warning")
    ]
    assert shop.rows() == counted(morning + evening)


def test_files_of_one_load_may_share_rows_by_chance_but_not_overlap(shop):
    rows = [event(n, id=None) for n in range(40)]
    files = [shop.export(rows[:21], "a.csv"), shop.export(rows[20:], "b.parquet")]
    shop.apply().refusal(files)
    shop.refusal(files, replace="all")
    parts = [shop.export([*rows[n::2], rows[9]], f"part-{n}.csv") for n in (0, 1)]
    assert shop.store.ingest("s", parts)["rows"] == 42


@pytest.mark.parametrize("options", [{}, {"replace": "all"}, {"stream": True}, {"sync": True}])
@pytest.mark.parametrize(
    ("code", "values"),
    [
        ("rejected-rows", {"x": -1}),
        ("rows-without-key", {"k": None}),
        ("skipped-columns", {"y": 1}),
    ],
)
def test_a_project_s_error_stops_a_load_without_a_trace(shop, options, code, values):
    file = shop.export([event(1, **values), event(2)], "rows.csv")
    shop.apply("stream='s'", spec=f"findings: {{error: [{code}]}}")
    shop.refusal(file, code, **options)
    assert not shop.apply("stream='s'").store.ingest("s", file, **options)["nothingToDo"]


def test_a_project_s_error_about_the_client_s_finding_stops_a_load(shop):
    shop.export([event(0)], "rows/a.csv")
    folder = shop.export([event(1)], "rows/_b.csv").parent
    shop.apply(spec="findings: {error: [skipped-files]}").refusal(folder, "skipped-files")


def test_a_streamed_file_is_checked_for_late_rows_before_it_is_appended(shop):
    shop.apply("stream='s', lateness=f.days(1)", spec="findings: {error: [rejected-rows]}")
    shop.refusal([event(0)], "rejected-rows", stream=True)


def test_a_before_image_without_its_row_is_refused(shop):
    shop.apply("stream='s', before_image='old'", columns="old=bool", feature="f.sum(f.col('x'))")
    shop.store.ingest("s", [event(0, old=False)])
    with pytest.raises(FindingError, match="before-images"):
        shop.store.ingest("s", [event(1, old=True)])
    assert shop.store.ingest("s", [event(0, old=True)])["rows"] == 1


@pytest.mark.parametrize("key", ["1.2E+11", "5.176205486270769e+18"])  # a workbook's large number
def test_an_acknowledged_proof_lets_the_load_through(shop, key):
    rows = [event(0, k=key)]
    setting = shop.apply().refusal(rows, "key-spelling").rpartition("apply that: ")[2]
    assert shop.apply(spec=setting).store.ingest("s", rows)["rows"] == 1


def test_a_cleared_fact_is_refused_but_an_omitted_column_is_not(shop):
    shop.apply("event_time=None, expect=None, optional=['x']", feature="f.last(f.col('x'))")
    shop.store.ingest("s", [event(0)])
    shop.refusal([event(0, x=None), event(1, k="b")], "stale-last-value")
    assert (
        shop.store.ingest("s", [{name: event(2)[name] for name in ("id", "k", "t")}])["rows"] == 1
    )


def test_a_table_without_times_or_views_refuses_its_own_rows(shop):
    source = f.Source("s", table="lake.s", schema={"x": int})
    shop.store.ingest(source, [{"x": 1}, {"x": 2}])
    rows = [{"x": 2}, {"x": 1}, {"x": 3}]
    shop.follow(shop.refusal(rows), "replace", rows)
    assert shop.rows(columns=["x"]) == Counter([(1,), (2,), (3,)])


def test_rows_with_lists_are_compared_too(shop):
    rows = [event(0, tags=["a", "b"]), event(1, tags=[], x=-1)]
    shop.apply(columns="tags=list[str]").store.ingest("s", rows)
    shop.refusal(rows[::-1])
    assert shop.store.ingest("s", [event(0, tags=["a"]), rows[1]])["rows"] == 1
    assert shop.rows("lake.s_dead_letters").total() == 1


def test_a_load_names_only_a_few_of_the_columns_that_it_skips(shop):
    extra = {f"{n}{'c' * 300}": 1 for n in range(200)}
    result = shop.apply().store.ingest("s", [event(0, **extra)])
    assert len(result["leftOut"]) == 200
    assert len("".join(finding_texts(result))) < 1_000
