"""In every kind of join, a function gives the values and errors of the equivalent expression."""

from __future__ import annotations

import random
from collections.abc import Iterator
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

import tondo.features as f
from tests.support.features.function_sources import temporary_functions
from tondo.features.batch.bad_value_remarks import bad_value_remarks
from tondo.features.batch.view_test import events_table
from tondo.features.definitions.library import Library, resolve
from tondo.features.definitions.subject import Subject
from tondo.features.offline.checks.stored_review import stored_data_remarks
from tondo.features.offline.checks.text_constants import view_constant_remarks
from tondo.features.offline.iceberg import IcebergLake
from tondo.features.offline.join import join_local
from tondo.features.offline.lake import source_table_spec
from tondo.features.offline.memory import MemoryLake
from tondo.features.offline.training_set import (
    build_training_set,
    erase_from_training_set,
    read_bad_values,
)
from tondo.features.online.materialize import materialize
from tondo.features.online.memory import MemoryStore
from tondo.features.user_code.failures import (
    FunctionUnavailable,
)


@pytest.fixture(autouse=True)
def _functions(tmp_path: Path) -> Iterator[None]:
    with temporary_functions(tmp_path):
        yield


SCHEMA = {"user": str, "text": str, "at": datetime, "known": datetime}
SOURCE = f.Source("notes", table="lake.notes", event_time="at", available_at="known", schema=SCHEMA)
USER, TEXT, HOUR = f.Entity("user", key="user"), f.col("text"), int(f.hours(1))


@f.function
def parse(text: str) -> int:
    return int(text)


@f.function(batch=True)
def parse_all(texts: list[str]) -> list[int]:
    return [int(text) for text in texts]


def view_of(name: str = "numbers", source: Any = SOURCE, **features: Any) -> Any:
    return f.FeatureView(name, entity=USER, source=source, features=features)


def plan_of(*views: Any) -> Any:
    return resolve(Library.from_definitions([f.FeatureService("all", list(views))]), "all")


def note(text: str | None, hour: float, user: str | None = "1", delay: int = 0) -> dict[str, Any]:
    at = int(hour * HOUR)
    return {"user": user, "text": text, "at": at, "known": at + delay * HOUR}


def lake_with(notes: list[Any], lake: Any = None) -> Any:
    lake = lake or MemoryLake()
    lake.create(source_table_spec(SOURCE))
    lake.append(SOURCE.table, events_table(SOURCE, notes))
    return lake


def spine_of(notes: list[Any]) -> pa.Table:
    return events_table(SOURCE, notes).rename_columns({"at": "event_time"})


def assert_explains_failure(remarks: Any) -> None:
    text = "\n".join(map(str, remarks))
    assert "raised ValueError: invalid literal for int() with base 10: 'bad'" in text
    assert "function parse" in text
    assert "int(text)" in text


def views_by_case(convert: Any) -> dict[str, list[Any]]:
    number, day = convert(TEXT), f.hours(24)
    recent = view_of("recent", total=f.sum(number).over(day))
    shifted = view_of("shifted", total=f.sum(number).over(day, ending=day))
    history = view_of(
        "history",
        groups=f.count().by(number).over(day),
        large=f.count().where(number > 2),
        valid=f.mean(number).where(TEXT != "bad"),
        newest=f.max(number).over(f.events(2)),
        derived=convert(f.last(TEXT)),
    )
    steps = view_of("steps", step=f.sum(number - f.previous(number)).over(day))
    counts, key = view_of("counts", n=f.count()), {"user": number.cast(str)}
    joined = replace(SOURCE, name="joined", joins=[recent])
    return {
        "windows": [recent, shifted, history, steps, view_of("latest", n=f.last(number))],
        "including request": [view_of(n=f.sum(number).over(day).including_request())],
        "request": [f.RequestView("request", request={"text": str}, features={"n": number})],
        "lookup key": [counts.as_("other", key=key)],
        "event key": [replace(counts, key=key)],
        "joins": [view_of(source=joined, n=f.max(f.col("recent__total")))],
    }


@pytest.mark.thorough
@pytest.mark.parametrize("is_staged", [False, True])
@pytest.mark.parametrize(
    "case", ["windows", "including request", "request", "lookup key", "event key", "joins"]
)
def test_join_matches_the_expression(case: str, is_staged: bool, tmp_path: Path) -> None:
    rng = random.Random(is_staged)
    texts, users = [*"123456789" * 3, "bad", None], [*map(str, range(80)), None]
    notes = [
        note(rng.choice(texts), rng.randrange(300) / 2, rng.choice(users), rng.randint(-2, 2))
        for _ in range(2_000)
    ]
    lake = lake_with(notes, IcebergLake(tmp_path / "lake"))
    spine, path = spine_of([*notes[:120], note("bad", 150)]), tmp_path / "out.parquet"
    for inclusive, function in ((False, parse), (True, parse_all)):
        outcomes = []
        for convert in (lambda text: text.cast(int), function):
            plan = plan_of(*views_by_case(convert)[case])
            report = join_local(
                plan, lake, spine, path, always_staged=is_staged, inclusive=inclusive
            )
            outcomes.append((pq.read_table(path).to_pydict(), report.bad_values.errors))
        assert outcomes[0] == outcomes[1]
        remarks = bad_value_remarks(plan, report.bad_values, report.rows)
        assert_explains_failure(
            [*remarks, *stored_data_remarks([v.view for v in plan.views], lake)]
        )


def test_function_is_called_once_for_each_argument_that_counts(capfd: Any) -> None:
    @f.function(returns={"length": int, "upper": str})
    def inspect(text: str) -> Any:
        print("called with", text)
        return len(text), text.upper()

    fields = inspect(TEXT)
    view = view_of(
        short=f.sum(fields["length"]).where(TEXT == "a").over(f.hours(24)),
        total=f.sum(fields["length"]).where(TEXT != "skipped").over(f.hours(12)),
        upper=f.last(fields["upper"]).where(TEXT != "skipped").over(f.hours(24)),
    )
    notes = [note("old", 1), note("a", 95), note("a", 96), note("bb", 97), note("skipped", 98)]
    notes += [note("future", 101), note("stranger", 99, "2")]
    at = datetime.fromtimestamp(100 * 3_600, UTC)
    assert view.test(notes, at=at, key="1") == {"short": 2, "total": 4, "upper": "BB"}
    assert sorted(capfd.readouterr().err.splitlines()) == ["called with a", "called with bb"]


def test_view_tests_and_materialization_show_the_traceback(reported) -> None:
    view, notes = view_of(n=f.sum(parse(TEXT))), [note("bad", 1)]
    assert view.test(notes, at="2025-01-01T00:00Z") == {"n": None}
    assert_explains_failure(reported)
    reported.clear()
    (request,) = views_by_case(parse)["request"]
    assert request.test({"text": "bad"}, at="2025-01-01T00:00Z") == {"n": None}
    assert_explains_failure(reported)
    for each in (view, *views_by_case(parse)["event key"]):
        outcome = materialize(each, lake_with(notes), MemoryStore(), 2 * HOUR, now=2 * HOUR)
        assert_explains_failure(outcome.remarks)


def test_training_set_keeps_the_traceback_until_an_erasure(tmp_path: Path) -> None:
    plan, lake = plan_of(view_of(n=f.sum(parse(TEXT)))), lake_with([note("bad", 1)])
    folder = Path(build_training_set(plan, lake, spine_of([note("", 2)]), tmp_path).folder)
    assert_explains_failure(bad_value_remarks(plan, read_bad_values(folder), 1))
    erase_from_training_set(folder, Subject(USER, frozenset({("1",)}), (("user",),)))
    assert not read_bad_values(folder).failures


def test_join_fails_if_the_function_cannot_load(tmp_path: Path) -> None:
    def load() -> None:
        raise OSError("no model")

    @f.function(load=load)
    def score(model: Any, text: str) -> int:
        return 1

    plan, lake = plan_of(view_of(n=f.sum(score(TEXT)))), lake_with([note("1", 1)])
    with pytest.raises(FunctionUnavailable, match="score failed to load: it raised OSError"):
        join_local(plan, lake, spine_of([note("", 2)]), tmp_path / "out.parquet")
    assert not (tmp_path / "out.parquet").exists()
    # Materialization and its checks do not need a function that runs only when a value is read.
    view = view_of(n=score(f.last(TEXT)) == 7)
    assert not materialize(view, lake, MemoryStore(), 2 * HOUR, now=2 * HOUR).remarks
    assert not view_constant_remarks(view, lake)
