"""Training sets copy unchanged views from earlier sets, and equal a full join byte for byte."""

from __future__ import annotations

import random
import shutil
from dataclasses import replace
from datetime import datetime
from pathlib import Path

import orjson
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

import tondo.features as f
from tests.support.features.derived_lake import HOUR, LINES, DerivedLake, derived
from tondo.features.errors import BadInput
from tondo.features.offline.join import join_local, join_table
from tondo.features.offline.training_set import build_training_set, read_bad_values
from tondo.training.gates.comparison import join_champion_features

KEY, X = f.Entity("k", key="k", type=int), f.col("x")
PRICES = replace(LINES, name="prices", table="lake.prices")
TIME = pa.timestamp("us", "UTC")


def view(name, source=LINES, **features):
    return f.FeatureView(name, entity=KEY, source=source, features=features)


def plan_of(members, known=(), **options):
    service = f.FeatureService("s", members, **options)
    return f.resolve(f.Library.from_definitions([*known, service]), service)


def events(rng):
    return [(rng.randrange(5), rng.randrange(90) * HOUR, rng.randrange(5)) for _ in range(60)]


def spine_of(rng):
    columns = {name: rng.choices([None, *range(6)], k=40) for name in ("k", "other", "x")}
    times = pa.array([rng.randrange(99) * HOUR for _ in range(40)], TIME)
    return pa.table({**columns, "event_time": times, "tags": [["a"], None] * 20})


A, B, C = view("a", n=f.count()), view("b", PRICES, top=f.max(X)), view("c", low=f.min(X))


class Sets(DerivedLake):
    def __init__(self, folder: Path) -> None:
        super().__init__(folder / "lake")
        self.folder, self.rng, self.is_staged = folder, random.Random(0), False
        self.spine = spine_of(self.rng)
        for source in (LINES, PRICES):
            self.add(events(self.rng), source)

    def build(self, plan, inclusive=False) -> set[str]:
        """Compares a new set with a full join, and returns the views that it joined."""
        joined, full = set(), self.folder / "full.parquet"

        def join(plan, spine, out, **options):
            joined.update(output.view for output in plan.outputs)
            self.roles = {each.role for each in plan.views}
            return join_local(plan, self.lake, spine, out, always_staged=self.is_staged, **options)

        self.last = build_training_set(
            plan, self.lake, self.spine, self.folder / "sets", join=join, inclusive=inclusive
        )
        report = join_local(plan, self.lake, self.last.spine, full, inclusive=inclusive)
        assert self.last.path.read_bytes() == full.read_bytes()
        assert self.last.rows == report.rows
        assert read_bad_values(Path(self.last.folder)) == report.bad_values
        return joined


@pytest.fixture
def sets(tmp_path: Path) -> Sets:
    return Sets(tmp_path)


def test_only_what_changed_is_joined(sets: Sets) -> None:
    assert sets.build(plan_of([A, B])) == {"a", "b"}
    assert sets.build(plan_of([view("a", n=f.sum(X)), B])) == sets.roles == {"a"}
    assert sets.build(plan_of([C, B, A])) == sets.roles == {"c"}
    assert sets.build(plan_of([A, C])) == set()
    sets.spine = sets.spine.append_column("label", sets.spine["x"])
    assert sets.build(plan_of([A, B])) == set()
    sets.add(events(sets.rng), PRICES)
    assert sets.build(plan_of([A, B])) == {"b"}
    sets.spine = sets.spine.append_column("a__n", sets.spine["x"])
    with pytest.raises(BadInput, match="already has a column"):
        build_training_set(plan_of([A]), sets.lake, sets.spine, sets.folder / "sets")


@pytest.mark.parametrize("fault", ["erased", "deleted", "altered", "cut", "index", "release"])
def test_a_doubtful_set_is_not_reused(sets: Sets, fault: str, monkeypatch) -> None:
    sets.build(plan_of([A]))
    path, record = sets.last.path, sets.last.path.with_name("record.json")
    match fault:
        case "erased":
            record.write_bytes(orjson.dumps(orjson.loads(record.read_bytes()) | {"erased": True}))
        case "deleted":
            shutil.rmtree(path.parent)
        case "altered":
            pq.write_table(sets.last.table().sort_by("a__n"), path)
        case "cut":
            path.write_bytes(path.read_bytes()[:100])
        case "index":
            (path.parents[1] / "recent-views.json").write_text("[1]")
        case "release":
            monkeypatch.setattr("tondo.features.offline.retrieval.partial_join.source_digest", str)
    assert sets.build(plan_of([A, B])) == {"a", "b"}


@f.function
def invert(x: int) -> float:
    return 1 / x


@pytest.mark.thorough
def test_a_function_that_failed_is_called_again(sets: Sets) -> None:
    failing = view("failing", total=f.sum(invert(X)))
    sets.build(plan_of([A, failing]))
    assert sets.build(plan_of([A, B, failing])) == {"b", "failing"}


def generated_members(numbers, doubled, external):
    """Returns views of every kind. Each of the ``numbers`` changes one definition."""
    windows = (f.hours(10 * n) for n in numbers)
    base = view(
        "base",
        last=f.last(X).over(next(windows)),
        recent=f.last(X.cast(str), 3),
        counts=f.histogram(X),
        overflow=f.sum(X * 2**61).over(f.hours(9)),
        nan=f.last(X * float("inf")),
    )
    hidden = view("hidden", n=f.count().over(next(windows)), by=f.sum(X).by("x"))
    price = view("price", PRICES, top=f.max(X).over(next(windows)))
    priced = replace(LINES, name="priced", joins=[price])
    ratios = {
        "error": f.ref("base:overflow").fill_null(0) + numbers[3],
        "entry": f.ref("hidden:by").get(X) + f.ref("hidden:n"),
    }
    return [base, hidden], [
        base,
        price,
        base.as_("second", key={"k": "other"}),
        price.as_("chained", key={"k": f.ref("base:last")}),
        price.as_("shifted", key={"k": f.col("other") + numbers[4]}),
        f.RequestView("ratios", {"x": int}, ratios),
        f.RequestView("plain", {"other": int}, {"text": (f.col("other") * numbers[5]).cast(str)}),
        view("own", total=f.sum(X).over(f.hours(10 * numbers[6])).including_request()),
        view("spent", priced, total=f.sum(f.col("price__top"))),
        view("doubled", doubled, mean=f.mean(X)),
        view("external", external, mean=f.mean(X)),
    ]


@pytest.mark.thorough
@pytest.mark.parametrize("seed", range(3))
def test_generated_changes_equal_a_full_join(sets: Sets, seed: int, monkeypatch) -> None:
    for module in ("joining.engine", "joining.spine"):
        monkeypatch.setattr(f"tondo.features.offline.{module}.PART_ROWS", 16)
    rng, schema = random.Random(seed), {"k": int, "t": datetime, "x": int}
    doubled = derived("select k, t, 2 * x as x from lines", schema=schema)
    (files := sets.folder / "external").mkdir()
    external = f.Source("files", at=f.Parquet(str(files)), event_time="t", schema=schema)
    pq.write_table(sets.lake.scan(PRICES.table), files / "first.parquet")
    sets.derive(doubled)
    numbers, lag, inclusive, copied, previous = [1] * 7, 0, False, set(), None
    changes = ["lag", "inclusive", "k", "other", "x", "prices", "lines", "files", *range(7)]
    for change in [0, *rng.sample(changes, len(changes))]:
        match change:
            case int():
                numbers[change] += 1
            case "lag":
                lag = f.hours(3)
            case "inclusive":
                inclusive = True
            case "prices":
                sets.add([(k, t, x + 9) for k, t, x in events(rng)], PRICES)
            case "lines":
                sets.add(events(rng))
                sets.derive(doubled)
            case "files":
                pq.write_table(sets.lake.scan(LINES.table), files / "second.parquet")
            case _:
                column = spine_of(rng)[change]
                sets.spine = sets.spine.drop_columns(change).append_column(change, column)
        known, members = generated_members(numbers, doubled, external)
        defaults = {"c:low": rng.randrange(2)}
        plan = plan_of([*rng.sample(members, 8), C], known, lag=lag, defaults=defaults)
        sets.is_staged = rng.random() < 0.3
        copied |= {output.view for output in plan.outputs} - sets.build(plan, inclusive)
        if previous and isinstance(change, int):
            check_champion(sets, plan, previous)
        previous = plan
    assert len(copied) >= 10


def check_champion(sets: Sets, candidate, champion) -> None:
    def join(plan, rows):
        return join_table(plan, sets.lake, rows)

    rows = join_champion_features(join(candidate, sets.spine), candidate, champion, join, True)
    expected = join(champion, sets.spine)
    assert repr(rows.select(expected.column_names).to_pydict()) == repr(expected.to_pydict())
