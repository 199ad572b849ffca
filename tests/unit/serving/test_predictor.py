"""The one handler: rows, features, scores, how good the answer is, and what is logged of it."""

from __future__ import annotations

import json
from dataclasses import replace
from random import Random
from types import SimpleNamespace
from typing import Any

import numpy as np
import pytest

from tests.support.training.learnable_flights import START, flights_plan
from tests.unit.conftest import BODY
from tondo.features.errors import BadInput, NotFound
from tondo.features.offline.memory import MemoryLake
from tondo.features.online.blocks import ServedBlock
from tondo.features.online.served import Served
from tondo.serving.errors import CannotLog, UnknownModel
from tondo.serving.inputs.degradation import NO_DEGRADATION, compute_degradation
from tondo.serving.inputs.policy import ServingPolicy
from tondo.serving.models.model import ScoreResult
from tondo.serving.prediction_logs.buffer import BufferedLog, LogCounts, table_name
from tondo.serving.prediction_logs.lake_tables import LakePredictions
from tondo.serving.prediction_logs.records import PredictionEntry
from tondo.training.package.answer import Answer
from tondo.training.package.own_code.process import CodeFailed

OUTPUTS = [output.column for output in flights_plan().outputs]


def test_a_prediction_says_who_answered_and_how_well(replica: Any) -> None:
    """The answer has the score, the version, the degradation and the request's id."""
    answer = replica.predictor.predict("late", BODY, "r1")
    assert answer == {
        "predictions": [2.5],
        "model": {"family": "flights.late", "version": 1, "arm": "champion"},
        "degradation": {"level": 0, "features": {}},
        "request_id": "r1",
    }
    assert replica.reader.asked == [
        ({"carrier": "UA", "distance": 100.0, "hour": 18, "dest": "BOS"}, START)
    ]


def test_an_explained_answer_says_where_values_came_from(replica: Any) -> None:
    """Each feature comes with its state, its substitute and the position it was read at."""
    (row,) = replica.predictor.predict("late", BODY, "r", explain=True)["provenance"]
    assert row["carrier_delay__mean_3h"] == {
        "value": 1.5,
        "state": "value",
        "substitute": "none",
        "at": "2013-01-01T00:00:00+00:00",
        "position": {"version": 1, "cut": 10, "offsets": [7]},
        "tier": "L1",
        "age_s": 2.5,
    }
    assert row["leg__hour" if "leg__hour" in row else "leg__distance"]["position"] is None


def test_only_a_replay_service_lets_a_request_name_its_time(replica: Any) -> None:
    """On the wall clock nobody asks about another time."""
    with pytest.raises(BadInput, match="wall clock"):
        replica.predictor.predict("late", {**BODY, "at": "2013-01-01T00:00:00Z"}, "r")


def test_an_unknown_model_is_told_with_the_nearest(replica: Any) -> None:
    """Models and services that are not served are 404 with a hint."""
    with pytest.raises(UnknownModel) as caught:
        replica.predictor.predict("lat", BODY, "r")
    assert "late" in caught.value.hint
    with pytest.raises(NotFound):
        replica.predictor.features("nothing", BODY, "r")


@pytest.mark.parametrize(
    ("states", "substitutes", "level", "features"),
    [
        (["value", "empty"], ["none", "none"], 0, {}),
        (["absent", "expired"], ["none", "none"], 0, {}),
        (["value", "value"], ["stale", "none"], 1, {"a": "stale"}),
        (["value", "error"], ["stale", "default"], 2, {"a": "stale", "b": "default"}),
        (["error", "value"], ["none", "none"], 2, {"a": "missing"}),
        (["error", "value"], ["snapshot", "stale"], 3, {"a": "snapshot", "b": "stale"}),
    ],
)
def test_degradation_is_that_of_the_worst_feature(
    states: list[str], substitutes: list[str], level: int, features: dict[str, str]
) -> None:
    """Every substitute has its level, and none is silent."""
    found = compute_degradation(
        ["a", "b"], ServedBlock.from_rows([Served([1, 2], states, substitutes, {})])
    )
    assert (found.level, found.features) == (level, features)


def test_the_worst_row_counts() -> None:
    """Of several rows the worst is told, whichever comes first."""
    good = Served([1], ["value"], ["none"], {})
    stale, missing = Served([1], ["value"], ["stale"], {}), Served([None], ["error"], ["none"], {})
    assert compute_degradation(["a"], ServedBlock.from_rows([good, good])) == NO_DEGRADATION
    for rows in ([stale, missing, good], [missing, good, stale]):
        assert compute_degradation(["a"], ServedBlock.from_rows(rows)).features == {"a": "missing"}


def test_features_alone_come_with_their_states(replica: Any) -> None:
    """A service of a loaded model can be read without asking the model."""
    status, _, answer = replica.ask("/v1/features/late")
    assert status == 200
    assert answer["rows"][0]["values"]["carrier_delay__mean_3h"] == 1.5
    assert set(answer["rows"][0]["states"].values()) == {"value"}


def test_the_log_has_the_very_values(replica: Any) -> None:
    """A record holds the request, the features with their states, the position and the score."""
    replica.predictor.predict("late", BODY, "r1")
    assert replica.log.flush().written == 1
    ((table, rows),) = replica.sink.tables
    (row,) = rows.to_pylist()
    assert table == table_name("flights.late") == "lake.predictions_flights_late"
    assert (row["request_id"], row["version"], row["prediction"]) == ("r1", 1, 2.5)
    assert [row[name] for name in OUTPUTS] == replica.reader.served.values
    assert json.loads(row["entities"]) == {"carrier": "UA"}
    assert json.loads(row["positions"]) == {
        "carrier_delay": {"version": 1, "cut": 10, "offsets": [7]}
    }


@pytest.mark.parametrize("seed", range(5))
def test_exactly_the_returned_predictions_are_logged(replica: Any, seed: int) -> None:
    """With a buffer of four rows, and a disk that is full at times."""
    random, returned = Random(seed), []
    for number in range(200):
        replica.sink.broken ^= random.random() < 0.1
        if random.random() < 0.2:
            replica.log.flush()
        size = random.randint(1, 3)
        try:
            replica.predictor.predict("late", {"rows": [BODY] * size}, str(number))
            returned += [(str(number), row) for row in range(size)]
        except CannotLog:
            assert replica.log.counts().problem
        assert replica.log.counts().waiting < 4 + 3
    replica.sink.broken = False
    assert replica.log.close() == LogCounts(len(returned), 0, 0)
    rows = [row for _, table in replica.sink.tables for row in table.to_pylist()]
    assert [(row["request_id"], row["row"]) for row in rows] == returned
    assert 0 < len({name for name, _ in returned}) < 200


def test_a_full_buffer_refuses_nothing_while_the_disk_has_room(replica: Any) -> None:
    for _ in range(9):
        replica.predictor.predict("late", BODY, "r")
    assert replica.log.flush() == LogCounts(9, 0, 0)


def test_an_erasure_cannot_pass_rows_that_wait_in_memory(replica: Any) -> None:
    replica.sink.broken = True
    replica.predictor.predict("late", BODY, "r")
    with pytest.raises(CannotLog, match="cannot write its prediction log"):
        replica.replica.flush()
    assert replica.log.close().dropped == 1


@pytest.mark.parametrize("name", ["late", "unloaded"])
def test_constants_are_logged_without_a_service(replica: Any, name: str) -> None:
    """Under the model's columns if it is loaded, and never as the first table of its family."""
    policies = {name: ServingPolicy(name, "p.late", constant=0.25)}
    replica.predictor.swap(replica.predictor.loaded, policies)
    replica.reader.read = None  # the model fails
    for request in "ab":
        assert replica.predictor.predict(name, BODY, request)["predictions"] == [0.25]
    replica.log.flush()
    ((table, rows),) = replica.sink.tables
    for row in rows.to_pylist():
        logged = [row[n] for n in ("service", "version", "arm", "degradation", "prediction")]
        assert logged == ["", 0, "fallback", 4, 0.25]
        assert json.loads(row["entities"]) == BODY["entities"]
    LakePredictions(lake := MemoryLake()).append(table, rows, "digest")
    assert (lake.tables() == [table]) == (name == "late")


def test_a_key_is_logged_always_or_never(replica: Any) -> None:
    """Sampling is by entity, at about the asked rate."""
    log = BufferedLog(replica.sink, rate=0.25)
    kept = []
    for number in range(2_000):
        before = log.counts().waiting
        for _ in range(2):
            log.record(_entry(replica, f"c{number}"))
        kept.append(log.counts().waiting - before)
    assert set(kept) == {0, 2}
    assert 0.2 < kept.count(2) / len(kept) < 0.3


def test_requests_without_keys_are_sampled_by_id(replica: Any) -> None:
    """Sampling by key would log all of them or none."""
    log, entry = BufferedLog(replica.sink, rate=0.25), _entry(replica, "c")
    plan = replace(entry.plan, keys=())
    for number in range(400):
        log.record(replace(entry, request_id=f"r{number}", plan=plan))
    assert 70 < log.counts().waiting < 130


def _entry(replica: Any, carrier: str) -> PredictionEntry:
    model = replica.predictor.model("late")
    row = {"carrier": carrier, "distance": 1.0, "hour": 1, "dest": "x"}
    scored = ScoreResult([0.0], ServedBlock.from_rows([replica.reader.served]), NO_DEGRADATION)
    return PredictionEntry("r", model.version, model.plan, [row], 0, scored, 1)


def test_a_flush_ends_while_records_keep_coming(replica: Any) -> None:
    """It writes what was there, in one batch; the next one takes the rest."""

    class Busy:
        def __init__(self) -> None:
            self.batches = 0

        def write(self, table: str, columns: str, batch: bytes) -> None:
            self.batches += 1
            assert self.batches < 100
            log.record(_entry(replica, "later"))

    busy = Busy()
    log = BufferedLog(busy)
    for number in range(3):
        log.record(_entry(replica, f"c{number}"))
    counts = log.flush()
    assert (busy.batches, counts.written, counts.waiting) == (1, 3, 1)


@pytest.mark.parametrize("score", [float("nan"), float("inf"), 7.0, -0.1])
def test_a_model_must_return_probabilities(replica: Any, score: float) -> None:
    """Its request fails, and so counts against the availability."""
    scores = np.array([0.0, 1.0])
    runtime = SimpleNamespace(predict=lambda matrix: scores)
    model = replace(replica.cache.peek("d1:1"), runtime=runtime, checks_scores=True)
    assert model.predict(np.zeros((2, 1))).tolist() == [0.0, 1.0]
    scores[1] = score
    with pytest.raises(CodeFailed, match="not a probability"):
        model.predict(np.zeros((2, 1)))
    assert replace(model, answer=Answer("value")).predict(np.zeros((2, 1))) is scores
