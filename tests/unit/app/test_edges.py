"""The edges of the control plane: requests to the service, candidates, prediction tables, jobs."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pyarrow as pa
import pytest

from tests.support.app.edges import up
from tests.support.loopback import answering
from tondo.app.errors import AppError, BadInput, NotFound, Unavailable
from tondo.app.installation.compose import Platform, open_platform
from tondo.app.installation.http import post_to_service
from tondo.app.installation.jobs.ray_jobs import _error_from_log
from tondo.app.models.runs.service.request import new_run_id
from tondo.app.projects.apply.service.training_settings import parse_training_settings
from tondo.features.offline.memory import MemoryLake
from tondo.serving.prediction_logs.lake_tables import LakePredictions, prediction_tables

TABLE = "lake.predictions_shop_fraud"


Asked = list[tuple[str, str, Any]]


@contextmanager
def serving(*answers: tuple[int, bytes]) -> Iterator[tuple[Platform, Asked]]:
    """An installation whose service gives these answers, and what it was asked with which key."""
    left, asked = list(answers), Asked()

    def answer(_: str, path: str, headers: Any, body: bytes) -> tuple[int, bytes]:
        asked.append((path, headers.get("Authorization", ""), json.loads(body)))
        return left.pop(0)

    with answering(answer) as url:
        yield up(url), asked


def test_a_request_carries_the_operators_key() -> None:
    """The command line needs no key to be typed."""
    with serving((200, b'{"predictions": [0.5]}')) as (platform, asked):
        platform.home.operator_key.parent.mkdir(parents=True)
        platform.home.operator_key.write_text("secret\n")
        assert post_to_service(platform, "/v1/x", {"a": 1}) == {"predictions": [0.5]}
    assert asked == [("/v1/x", "Bearer secret", {"a": 1})]


@pytest.mark.parametrize(
    ("status", "kind"),
    [(400, BadInput), (404, NotFound), (401, AppError), (503, Unavailable), (500, Unavailable)],
)
def test_a_problem_comes_back_as_the_error_that_it_tells_of(
    status: int, kind: type[AppError]
) -> None:
    """What and hint survive the trip over HTTP."""
    body = json.dumps({"title": "t", "detail": "what", "hint": "hint"}).encode()
    with serving((status, body)) as (platform, _), pytest.raises(kind) as caught:
        post_to_service(platform, "/v1/x", {})
    assert (caught.value.what, caught.value.hint) == ("what", "hint")


@pytest.mark.parametrize("body", [b"<html>", b"[1]", b"\xff", b""])
def test_a_problem_of_somebody_else_is_told_with_its_status(body: bytes) -> None:
    """HAProxy's own pages are not JSON."""
    with serving((502, body)) as (platform, _), pytest.raises(Unavailable, match="HTTP 502"):
        post_to_service(platform, "/v1/x", {})


def test_stopped_and_unresponsive_platforms_raise_different_errors() -> None:
    """Nothing up, and something up that does not answer, are told apart."""
    with pytest.raises(Unavailable, match="is not running"):
        post_to_service(open_platform(), "/v1/x", {})
    with serving() as (platform, _):
        pass
    with pytest.raises(Unavailable, match="is not responding"):
        post_to_service(platform, "/v1/x", {})


def test_failed_job_reports_the_error_from_its_log() -> None:
    """The last error and hint in a job's log are the job's error; else its last line is."""
    told = _error_from_log("j", "FAILED", "x\nError: no rows\nHint: ingest first\n\n")
    assert (told.what, told.hint) == ("no rows", "ingest first")
    assert "last words" in _error_from_log("j", "STOPPED", "first\nlast words\n").what
    twice = "Running entrypoint for job j: x\nError: old\nRunning entrypoint for job j: x\nKilled"
    assert _error_from_log("j", "FAILED", twice).what == "job j failed: Killed"
    assert "its log is empty" in _error_from_log("j", "FAILED", "").what


def test_settings_of_a_run_are_numbers_where_they_look_so() -> None:
    """k=v from the command line becomes numbers, booleans or text; nonsense is refused."""
    given = {"a": "3", "b": "0.5", "c": "true", "d": "gpu_hist"}
    assert parse_training_settings(given) == {"a": 3, "b": 0.5, "c": True, "d": "gpu_hist"}
    with pytest.raises(BadInput):
        parse_training_settings({"a": "[1"})


def test_run_ids_do_not_repeat() -> None:
    """Two runs that begin in the same second have names of their own."""
    assert len({new_run_id("shop.fraud") for _ in range(20)}) == 20


def test_predictions_of_other_columns_go_beside() -> None:
    """A version that reads other features does not stop the log; its rows have their own table."""
    lake = MemoryLake()
    predictions = LakePredictions(lake)
    old, new = pa.table({"a": [1]}), pa.table({"a": [1], "b": [2.0]})
    for digest, rows in (("d1", old), ("d2", new), ("d3", old), ("d4", new)):
        assert not predictions.has_batch(TABLE, digest)
        predictions.append(TABLE, rows, digest)
        assert predictions.has_batch(TABLE, digest)
    tables = prediction_tables(lake, TABLE)
    assert [lake.describe(table).rows for table in tables] == [2, 2]
    assert tables[0] == TABLE


def test_tables_of_a_family_are_not_those_of_its_neighbour() -> None:
    """A family whose name begins like another's keeps its own predictions."""
    lake = MemoryLake()
    predictions = LakePredictions(lake)
    for table in (TABLE, f"{TABLE}_v2", f"{TABLE}_vip"):
        predictions.append(table, pa.table({"a": [1]}), table)
    assert prediction_tables(lake, TABLE) == [TABLE]
    assert not predictions.has_batch(TABLE, f"{TABLE}_v2")
