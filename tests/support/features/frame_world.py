"""A small installation, and calls of the Python API whose results are checked value by value.

The reference is the same rows as plain dictionaries, whose features a few loops confirm.
"""

from __future__ import annotations

import csv
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from datetime import UTC, datetime, timedelta
from pathlib import Path
from random import Random
from typing import Any
from uuid import UUID

import pyarrow as pa
import pyarrow.parquet as pq

import tondo
from tests.support.features.frame_cases import Case, Row, make_case
from tondo.features import TondoError
from tondo.features.system.boundary import WrappedError

DEFINITIONS = """
from datetime import datetime
import tondo.features as f

columns = {"id": int, "who": str, "shop": int, "price": float, "paid": bool, "at": datetime}
orders = f.Source(
    "orders", table="lake.orders", event_time="at", schema=columns, times="Europe/Berlin"
)
for number in range(20):
    globals()[f"loads_{number}"] = f.Source(
        f"loads_{number}", table=f"lake.loads_{number}", event_time="at", schema=columns
    )
spent = f.FeatureView(
    "spent",
    entity=f.Entity("customer", key="who"),
    source=orders,
    features={"orders": f.count(), "paid": f.sum(f.col("price")).where(f.col("paid"))},
)
sold = f.FeatureView(
    "sold", entity=f.Entity("shop", key="shop", type=int), source=orders, features={"n": f.count()}
)
basket = f.RequestView(
    "basket",
    request={"amount": float, "express": bool},
    features={"twice": f.col("amount") * 2, "slow": ~f.col("express")},
)
inputs = f.FeatureService("inputs", [spent, sold, basket])
examples = f.Source(
    "examples",
    table="lake.examples",
    event_time="at",
    schema={"who": str, "shop": int, "amount": float, "express": bool, "at": datetime, "y": float},
)
"""
MODEL = """
from tondo.training import CanvasModel, RandomSplit, Spine

MODEL = CanvasModel(
    family="frames.large",
    service="inputs",
    spine=Spine("lake.examples", time="at", label="y"),
    split=RandomSplit(by="amount"),
    rounds=8,
)
"""
FAMILY = "frames.large"
START = datetime(2025, 1, 1, tzinfo=UTC)
END = START + timedelta(days=40)
CUSTOMERS = [str(UUID(int=number * 7919)) for number in range(1, 6)]
ORDER = {"id": "int", "who": "str", "shop": "int", "price": "float", "paid": "bool", "at": "time"}
REQUEST = {"amount": "float", "express": "bool"}
KEYS = {"who": "str", "shop": "int"}
QUESTION = {**KEYS, **REQUEST, "event_time": "time"}
SHARES = {"first": 50, "second": 50}
FEATURES = ["spent__orders", "spent__paid", "sold__n", "basket__twice", "basket__slow"]


def random_row(random: Random, types: Iterable[str], gaps: float = 0.0) -> Row:
    """A row with these columns, whose numbers are exact even in float16."""
    # A third of the times are midnight in Berlin, which a date can stand for.
    moment = START + timedelta(days=random.randrange(40), hours=random.choice([23, 7, 12]))
    row = {
        "id": random.randrange(200),
        "who": random.choice(CUSTOMERS),
        "shop": random.randrange(4),
        **dict.fromkeys(("price", "amount"), random.randrange(200) / random.choice([1, 4])),
        **dict.fromkeys(("paid", "express"), random.random() < 0.6),
        **dict.fromkeys(("at", "event_time"), moment),
    }
    return {name: None if name != "at" and random.random() < gaps else row[name] for name in types}


def write_project(folder: Path) -> Path:
    """Writes the definitions and the model."""
    (folder / "models" / "large").mkdir(parents=True)
    project = "apiVersion: tondo/v1\nkind: Project\nmetadata: {name: frames, owner: us}\n"
    (folder / "project.yaml").write_text(project)
    (folder / "definitions.py").write_text(DEFINITIONS)
    (folder / "models" / "large" / "model.py").write_text(MODEL)
    return folder


def examples(random: Random, count: int = 300) -> list[Row]:
    """Rows to learn from."""
    rows = [random_row(random, [*KEYS, *REQUEST, "at"]) for _ in range(count)]
    return [{**row, "y": float(row["amount"] + random.gauss(0, 30) > 50)} for row in rows]


class World:
    """An installation with orders and a trained model, and the results for plain dictionaries."""

    def __init__(self, folder: Path) -> None:
        random, self.folder = Random(0), folder
        self.store = store = tondo.open(folder / "home")
        store.apply(write_project(folder / "frames"))
        self.orders = [random_row(random, ORDER) for _ in range(60)]
        store.ingest("orders", self.orders)
        store.ingest("examples", examples(random))
        store.train(FAMILY, local=True)
        for view in ("spent", "sold"):
            store.materialize(view, END)
        definitions: dict[str, Any] = {}
        exec(DEFINITIONS, definitions)
        self.spent, self.basket = definitions["spent"], definitions["basket"]
        self.questions = [random_row(random, QUESTION, gaps=0.15) for _ in range(60)]
        self.joined = store.join(self.questions, "inputs", label="orders:price").to_pylist()
        self.predicted = store.predict_rows(f"{FAMILY}:1", self.questions).to_pylist()
        first = store.create_set(self.questions, "inputs", shares=SHARES).table("first")
        self._first = {(row["who"], row["shop"]) for row in first.to_pylist()}
        for row in self.joined:
            if None not in (row["who"], row["event_time"]):
                expected = self.spent_by_loops(self.orders, row["who"], row["event_time"])
                assert (row["spent__orders"], row["spent__paid"] or 0) == expected
        assert len({row["prediction"] for row in self.predicted}) > 3

    def is_first(self, row: Row) -> bool:
        """Whether the row's entities are in the first split of a training set."""
        return (row["who"], row["shop"]) in self._first

    @staticmethod
    def spent_by_loops(orders: Sequence[Row], who: str, at: datetime) -> tuple[int, float]:
        """The number of a customer's orders before a time, and what was paid for them."""
        before = [order for order in orders if order["who"] == who and order["at"] < at]
        return len(before), sum(order["price"] or 0 for order in before if order["paid"])

    def run(self, seeds: Iterable[int]) -> tuple[Counter[str], list[str]]:
        """Makes a call for each seed; returns the number of each outcome, and the failures."""
        outcomes, failures = Counter[str](), []
        for seed in seeds:
            call = CALLS[seed % len(CALLS)]
            case, check = call(self, Random(seed))
            problem = _problem(case, check)
            outcomes["failed" if problem else "refused" if case.flaw else "equal"] += 1
            if problem:
                failures.append(f"seed {seed}, {call.__name__}: {problem}\n    {case.about}")
        return outcomes, failures


Call = tuple[Case, Callable[[], None]]


def _problem(case: Case, check: Callable[[], None]) -> str:
    """What is wrong with the outcome of a call; empty if nothing is."""
    try:
        check()
    except WrappedError as error:  # the last line of defense must not mask a fault
        return f"no specific error: {error.what}"
    except TondoError as error:
        is_helpful = case.flaw and case.flaw in error.what and error.hint
        is_for_python = "--" not in error.hint and "rows.parquet" not in str(error)
        return "" if is_helpful and is_for_python else f"refused: {error}"
    except Exception as error:
        return f"{type(error).__name__}: {error}"
    return f"{case.flaw!r} was accepted" if case.flaw else ""


def _equal(name: str, actual: Any, expected: Any) -> None:
    if actual != expected:
        raise AssertionError(f"{name} is {actual!r}, not {expected!r}")


def _questions(world: World, random: Random) -> tuple[Case, list[int]]:
    places = random.choices(range(len(world.questions)), k=random.choice([0, 1, 1, 2, 3, 5, 8]))
    return make_case(random, [world.questions[place] for place in places], QUESTION), places


def _check_columns(table: pa.Table, expected: Sequence[Row], names: Iterable[str]) -> None:
    for name in names:
        _equal(name, table[name].to_pylist(), [row[name] for row in expected])


def _check_carried(table: pa.Table, case: Case, kept: Sequence[int]) -> None:
    """Checks the columns that no feature reads, in the rows that were ``kept``."""
    frame = table.to_pandas()
    for name, values in case.extras.items():
        is_pandas_type = getattr(table[name].type, "extension_name", "").startswith("pandas")
        actual = table[name].to_pylist()
        if is_pandas_type:
            actual = [None if a is None else b for a, b in zip(actual, frame[name], strict=True)]
        _equal(name, actual, [values[place] for place in kept])


def join(world: World, random: Random) -> Call:
    """``join``, sometimes with a label, and without the rows that have none."""
    case, places = _questions(world, random)
    labelled = random.choice([{}, {}, {"label": "orders:price", "unlabelled": "drop"}])
    rows = [world.joined[place] for place in places]
    kept = [place for place, row in enumerate(rows) if not labelled or row["label"] is not None]

    def check() -> None:
        table = world.store.join(case.rows, "inputs", **labelled, **case.options)
        names = [*FEATURES, *(["label"] if labelled else [])]
        _check_columns(table, [rows[place] for place in kept], names)
        _check_carried(table, case, kept)
        _equal("the missing columns", QUESTION.keys() - table.column_names, set())

    return case, check


def write_join(world: World, random: Random) -> Call:
    """``write_join`` to Parquet, and ``create_set``."""
    case, places = _questions(world, random)
    expected, kind = [world.joined[place] for place in places], random.choice(["set", "parquet"])

    def check() -> None:
        if kind == "set":
            made = world.store.create_set(case.rows, "inputs", shares=SHARES, **case.options)
            table, first = made.table(), made.table("first")
            _check_columns(first, [row for row in expected if world.is_first(row)], FEATURES)
        else:
            world.store.write_join(case.rows, "inputs", world.folder / "a.parquet", **case.options)
            table = pq.read_table(world.folder / "a.parquet")
        _check_columns(table, expected, FEATURES)
        _equal("the missing columns", case.extras.keys() - {"", *table.column_names}, set())
        table.to_pandas()

    return case, check


def write_csv(world: World, random: Random) -> Call:
    """``write_join`` to CSV, which has no place for lists."""
    case, places = _questions(world, random)
    out = world.folder / "a.csv"

    def check() -> None:
        try:
            world.store.write_join(case.rows, "inputs", out, **case.options)
        except TondoError as error:
            if error.what.startswith("CSV cannot hold"):
                case.flaw = next(repr(name) for name in case.extras if repr(name) in error.what)
            raise
        with out.open() as file:
            counts = [row["sold__n"] for row in csv.DictReader(file)]
        expected = [world.joined[place]["sold__n"] for place in places]
        _equal("sold__n", [int(count) if count else None for count in counts], expected)

    return case, check


def predict_rows(world: World, random: Random) -> Call:
    """``predict_rows``."""
    case, places = _questions(world, random)

    def check() -> None:
        table = world.store.predict_rows(f"{FAMILY}:1", case.rows, **case.options)
        _check_columns(table, [world.predicted[place] for place in places], ["prediction"])
        _check_carried(table, case, range(len(places)))

    return case, check


def _orders(random: Random) -> tuple[Case, list[Row]]:
    gaps = random.choice([0, 0.2, 0.6])
    rows = [random_row(random, ORDER, gaps) for _ in range(random.choice([0, 1, 2, 4, 7]))]
    return make_case(random, rows, ORDER), rows


def ingest(world: World, random: Random) -> Call:
    """``ingest``: the table gains exactly these rows, or none if they are refused."""
    (case, rows), source = _orders(random), f"loads_{random.randrange(20)}"
    lake = world.store._transport.platform.lake()

    def stored() -> Counter[Any]:
        if f"lake.{source}" not in lake.tables():
            return Counter()
        table = lake.scan(f"lake.{source}").select(list(ORDER))
        return Counter(tuple(row.values()) for row in table.to_pylist())

    def check() -> None:
        before = stored()
        try:
            report = world.store.ingest(
                source, case.rows, again=True, allow_duplicates=True, **case.options
            )
        except TondoError:
            _equal("the table", stored(), before)
            raise
        _equal("the new rows", stored() - before, Counter(tuple(row.values()) for row in rows))
        _equal("the count", report["rows"], len(rows))

    return case, check


def preview(world: World, random: Random) -> Call:
    """``preview``, which reports problems instead of raising them."""
    case, _ = _orders(random)
    while case.flaw:
        case, _ = _orders(random)
    source = random.choice([None, "orders"])
    return case, lambda: repr(world.store.preview(case.rows, source, **case.options)) and None


def view_test(world: World, random: Random) -> Call:
    """``FeatureView.test``."""
    case, rows = _orders(random)
    while case.extras and case.about[0] == "python":  # in dictionaries, they are taken for typos
        case, rows = _orders(random)

    def check() -> None:
        values = world.spent.test(case.rows, END, CUSTOMERS[0])
        expected = world.spent_by_loops(rows, CUSTOMERS[0], END)
        _equal("spent", (values["orders"], values["paid"] or 0), expected)
        _equal("spent", values, world.spent.test(rows, END, CUSTOMERS[0]))

    return case, check


def _one_row(random: Random, types: dict[str, str], may_have_extras: bool) -> tuple[Case, Row]:
    """A row in a form that can only be one row."""
    row = random_row(random, types, gaps=0.1)
    while True:
        case = make_case(random, [row], types)
        has_extras = case.extras or "index: named ['number']" in case.about
        if case.about[-1] in ("dicts", "series", "named tuples"):
            case.rows = case.rows[0]
        elif case.about[-1] in ("columns", "generator", "by label"):
            continue
        if may_have_extras or not has_extras:
            return case, row


def request_test(world: World, random: Random) -> Call:
    """``RequestView.test``."""
    case, row = _one_row(random, REQUEST, may_have_extras=True)
    expected = {
        "twice": None if row["amount"] is None else row["amount"] * 2,
        "slow": None if row["express"] is None else not row["express"],
    }
    return case, lambda: _equal("basket", world.basket.test(case.rows, END), expected)


def get(world: World, random: Random) -> Call:
    """``get``, whose keys and fields are converted like those of ``predict``."""
    case, keys = _one_row(random, KEYS, may_have_extras=False)
    other, fields = _one_row(random, REQUEST, may_have_extras=False)
    while other.flaw:
        other, fields = _one_row(random, REQUEST, may_have_extras=False)
    case.about += other.about

    def check() -> None:
        actual = world.store.get("inputs", case.rows, request=other.rows, at=END)
        expected = world.store.get("inputs", keys, request=fields, at=END)
        _equal("the values", actual["values"], expected["values"])

    return case, check


CALLS = (
    *(join, join, join, write_join, write_csv, predict_rows, ingest, ingest, preview),
    *(view_test, view_test, request_test, get),
)
