"""Debezium's change events become rows, or are refused with the setting that they need."""

from __future__ import annotations

import json
from base64 import b64encode
from datetime import datetime
from typing import Any

import pytest

from tests.support.features.topic_messages import conversion, message
from tondo.features.stream.classifier import PROBLEM_FIELD

OLD, NEW = {"id": 1, "x": 1}, {"id": 1, "x": 2}
PLACEHOLDER, FULL = "__debezium_unavailable_value", "REPLICA IDENTITY FULL"


def change(op: str, before: Any, after: Any, connector: str = "postgresql") -> dict[str, Any]:
    """A change event without a schema."""
    source = {"connector": connector, "ts_ms": 5}
    return {"op": op, "before": before, "after": after, "source": source, "ts_ms": 6}


def rows_of(value: Any, kind: Any = int, **options: Any) -> list[dict[str, Any]]:
    """The rows of an event, for a source whose column x has this type."""
    schema = {"ts_ms": datetime, "source.ts_ms": datetime, "id": int, "x": kind, "was": bool}
    return conversion(schema, **options)([message(value, b'{"id": 1}')])[0]


@pytest.mark.parametrize(
    ("event", "images"),
    [
        (change("r", None, NEW), [(2, False)]),
        (change("c", None, NEW), [(2, False)]),
        (change("u", OLD, NEW), [(1, True), (2, False)]),
        (change("d", OLD, None), [(1, True)]),
        (change("d", OLD | {"x": 0}, None, "mysql"), [(0, True)]),
        (change("c", None, json.dumps(NEW), "mongodb"), [(2, False)]),
    ],
)
def test_changes_become_rows(event: dict[str, Any], images: list[tuple[int, bool]]) -> None:
    """Old rows are only kept with before_image. The times of the envelope have a fixed unit."""
    without_nulls = {name: part for name, part in event.items() if part is not None}
    for value in (event, without_nulls, {"schema": {}, "payload": event}):
        rows = rows_of(value, before_image="was", times="us")
        assert [(row["x"], row["was"]) for row in rows] == images
        assert {(row["source.ts_ms"], row["ts_ms"]) for row in rows} == {(5_000, 6_000)}
        assert [row["x"] for row in rows_of(value)] == [x for x, was in images if not was]


@pytest.mark.parametrize(
    ("event", "reason"),
    [
        (change("u", None, NEW), FULL),
        (change("d", OLD | {"x": 0, "note": None}, None), FULL),
        (change("d", OLD | {"x": 0, "point": {"x": 0, "wkb": "AQEAAAAA"}}, None), FULL),
        (change("u", OLD | {"x": "?"}, NEW), "is not int"),
        (change("u", OLD, NEW | {"x": "?"}), "is not int"),
        (change("u", None, json.dumps(NEW), "mongodb"), "with_pre_image"),
        (change("u", json.dumps(OLD), None, "mongodb"), "capture.mode"),
    ],
)
def test_an_incomplete_change_is_one_misfit(event: dict[str, Any], reason: str) -> None:
    """It keeps its key, so that it can be erased."""
    (row,) = rows_of(event, before_image="was")
    assert reason in row[PROBLEM_FIELD]
    assert row["id"] == 1


def test_a_flattened_delete_is_no_new_row() -> None:
    """Flattened changes cannot cancel rows."""
    deleted = {"ts_ms": 1_735_689_600_000, "x": 1, "__deleted": "true"}
    assert rows_of(deleted) == []
    assert "ExtractNewRecordState" in rows_of(deleted, before_image="was")[0][PROBLEM_FIELD]
    assert rows_of(deleted | {"__deleted": "false"})[0]["x"] == 1


@pytest.mark.parametrize("looked_up", [None, '{"id": 1, "x": [9]}'])
@pytest.mark.parametrize(
    ("description", "expected"),
    [
        ({"updatedFields": '{"x": [5]}'}, [5]),
        ({"updatedFields": '{"x.0": 5, "x.2": 6}'}, [5, 2, 6]),
        ({"updatedFields": '{"a.b.0.c": 5}'}, [1, 2]),
        ({"truncatedArrays": [{"field": "x", "size": 1}]}, [1]),
        ({"removedFields": ["x"]}, None),
    ],
)
def test_a_mongodb_update_ignores_later_states(description, expected, looked_up) -> None:
    """Debezium looks the document up after it has changed again, or was deleted."""
    before = json.dumps({"id": 1, "x": [1, 2], "a.b": [{"c": 1}]})
    event = change("u", before, looked_up, "mongodb") | {"updateDescription": description}
    rows = rows_of(event, list[int], before_image="was")
    assert [row.get("x") for row in rows] == [[1, 2], expected]


@pytest.mark.parametrize("value", ["web", None])
def test_a_column_does_not_hide_the_fields_of_source(value) -> None:
    """Tables often have a column of that name."""
    convert = conversion({"source.ts_ms": datetime, "source": str})
    rows = convert([message(change("c", None, {"source": value}))])
    assert rows == [[{"source.ts_ms": 5_000, "source": value}]]


def test_an_audit_log_is_no_change_event() -> None:
    """The source's fields are beside before and after."""
    entry = {"ts_ms": 1_735_689_600_000, "x": 7, "op": "d", "before": {"x": 2}, "after": None}
    assert rows_of(entry)[0]["x"] == 7


@pytest.mark.parametrize("dates", [None, "day-first", "year-first", "serial"])
def test_an_order_of_dates_does_not_explain_debeziums_numbers(dates) -> None:
    """The source may have that option for its files."""
    for number, zone in ((20_270, "UTC"), (1_751_371_200_000, "Europe/Berlin")):
        (row,) = rows_of(change("c", None, {"x": number}), datetime, times=zone, dates=dates)
        assert "schemas.enable" in row[PROBLEM_FIELD]
    if dates != "serial":
        (row,) = rows_of({"x": 20_270}, datetime, times="UTC", dates=dates)
        assert "schemas.enable" in row[PROBLEM_FIELD]


def test_a_truncate_is_a_misfit() -> None:
    """It cannot be applied, and must not go unnoticed."""
    (row,) = rows_of(change("t", None, None))
    assert "truncated" in row[PROBLEM_FIELD]


@pytest.mark.parametrize(
    ("value", "kind", "times", "setting"),
    [
        (PLACEHOLDER, str, None, FULL),
        (b64encode(PLACEHOLDER.encode()).decode(), str, None, FULL),
        ([PLACEHOLDER], list[str], None, FULL),
        (list(PLACEHOLDER.encode()), list[int], None, FULL),
        ({PLACEHOLDER: PLACEHOLDER}, "map<str,str>", None, FULL),
        ("BOI=", float, None, "decimal.handling.mode"),
        ("1e34", float, None, "decimal.handling.mode"),
        ({"scale": 2, "value": "BOI="}, float, None, "decimal.handling.mode"),
        (20_000, datetime, None, "schemas.enable"),
        (20_000, datetime, "us", "schemas.enable"),
        (253_402_214_400_000, datetime, None, "schemas.enable"),
        (1_735_689_600_000, datetime, "Europe/Berlin", "schemas.enable"),
    ],
)
def test_doubtful_values_name_a_setting(value: Any, kind: Any, times: Any, setting: str) -> None:
    """They do no harm in a column that the source does not read."""
    assert setting in rows_of(change("u", None, {"x": value}), kind, times=times)[0][PROBLEM_FIELD]
    assert PROBLEM_FIELD not in rows_of(change("u", None, {"y": value}), kind, times=times)[0]


@pytest.mark.parametrize(
    ("value", "kind", "expected"),
    [
        (1, bool, True),
        (False, bool, False),
        ("1234", float, 1234.0),
        (1_735_689_600_000, datetime, 1_735_689_600_000_000),
    ],
)
def test_mysql_values_without_a_schema(value: Any, kind: Any, expected: Any) -> None:
    """Digits in a text column are a number, as in earlier releases."""
    (row,) = rows_of(change("c", None, {"x": value}, "mysql"), kind)
    assert repr(row["x"]) == repr(expected)


@pytest.mark.parametrize(
    ("value", "kind", "expected"),
    [
        ({"$date": -5}, datetime, -5_000),
        ({"$date": {"$numberLong": "5"}}, datetime, 5_000),
        ({"$date": "1970-01-01T00:00:01Z"}, datetime, 10**6),
        ({"$oid": "ab" * 12}, str, "ab" * 12),
        ([{"$numberLong": str(2**63 - 1)}, 1], list[int], [2**63 - 1, 1]),
        ({"$numberDecimal": "12.50"}, float, 12.5),
        ({"$binary": "A" * 22 + "==", "$type": "04"}, str, "00000000-0000-0000-0000-000000000000"),
    ],
)
def test_mongodb_values(value: Any, kind: Any, expected: Any) -> None:
    """Extended JSON is unwrapped."""
    assert rows_of(change("c", None, json.dumps({"x": value}), "mongodb"), kind)[0]["x"] == expected


def test_a_column_may_name_the_mongodb_wrapper() -> None:
    """Sources of earlier releases do."""
    event = change("c", None, '{"at": {"$date": 5}, "id": {"$oid": "ab"}}', "mongodb")
    rows = conversion({"at.$date": datetime, "id.$oid": str})([message(event)])
    assert rows == [[{"at.$date": 5_000, "id.$oid": "ab"}]]
