"""Several models give one answer, and the log says which versions it was made of."""

from __future__ import annotations

from typing import Any
from unittest.mock import patch

import jsonschema
import pytest

from tests.support.result_types import mismatches
from tests.unit.conftest import BODY
from tondo.serving.inputs.policy import ServingPolicy
from tondo.serving.models.desired import DesiredModel, DesiredState
from tondo.serving.openapi import prediction_schema
from tondo.serving.predictor import Predictor
from tondo.serving.results import PredictionResponse

PATH = "/v1/models/both/predict"


def serve(replica: Any, *parts: dict[str, Any], **weights: float) -> None:
    """Models that answer 2.5, 3.5 and 4.5, and a chain of them."""
    models = tuple(DesiredModel(name, n, "/p", f"d{n}") for n, name in enumerate("abc", 1))
    chain = {"parts": list(parts), "weights": weights}
    state = DesiredState(models, (), 2, (ServingPolicy("both", chain=chain),))
    replica.replica.set_models(DesiredState.of(state.data()))


def row(**fields: object) -> dict[str, Any]:
    """A row with other request fields."""
    return {**BODY, "request": {**BODY["request"], **fields}}


def logged(replica: Any, family: str) -> list[dict[str, Any]]:
    """What the prediction log has of a model."""
    replica.log.flush()
    rows = [each for _, table in replica.sink.tables for each in table.to_pylist()]
    return [each for each in rows if each["family"] == family]


def test_a_model_reads_the_answer_of_another(replica: Any) -> None:
    """The answer is that of the last one; the log names every part and its version."""
    first, last = {"name": "one", "model": "a"}, {"name": "two", "model": "b"}
    serve(replica, first, {**last, "reads": {"distance": "one"}})
    status, _, answer = replica.ask(PATH, headers=[(b"x-request-id", b"r")])
    assert (status, answer["predictions"]) == (200, [3.5])
    assert {name: part["version"] for name, part in answer["parts"].items()} == {"one": 1, "two": 2}
    assert [asked["distance"] for asked, _ in replica.reader.asked] == [100, 2.5]
    (whole,) = logged(replica, "both")
    names = ("request_id", "arm", "prediction", "one", "one_version", "two", "two_version")
    assert [whole[name] for name in names] == ["r", "chain", 3.5, 2.5, 1, 3.5, 2]
    assert {each["request_id"] for each in logged(replica, "flights.late")} == {"r.one", "r.two"}


@pytest.mark.parametrize("model", ["a", "both"])
def test_responses_match_the_published_schemas(replica: Any, model: str) -> None:
    """Both the prediction service and the control API declare every key, including ``parts``."""
    serve(replica, {"name": "one", "model": "a"}, {"name": "two", "model": "b"})
    response = replica.replica.predictor.predict(model, BODY, "r", explain=True)
    assert not mismatches(PredictionResponse, response)
    jsonschema.validate(response, prediction_schema())


@pytest.mark.parametrize(
    ("condition", "answers"),
    [
        ({"when": {"one": [2, 3]}}, [3.5, 3.5]),
        ({"when": {"one": [3, 4]}}, [2.5, 2.5]),
        ({"when": {"dest": ["MIA", "ORD"]}}, [2.5, 3.5]),
        ({"unless": {"dest": ["MIA"]}}, [3.5, 2.5]),
        ({"when": {"one": [2, 3], "dest": ["BOS"]}}, [3.5, 2.5]),
    ],
)
def test_a_model_is_asked_only_for_some_rows(
    replica: Any, condition: dict[str, Any], answers: list[float]
) -> None:
    """When a cheaper one is in doubt, or for its segment."""
    serve(replica, {"name": "one", "model": "a"}, {"name": "two", "model": "b", **condition})
    rows = {"rows": [row(dest="BOS"), row(dest="MIA")]}
    assert replica.ask(PATH, rows)[2]["predictions"] == answers


def test_an_ensemble_answers_with_the_weighted_mean(replica: Any) -> None:
    """Of the parts that were asked."""
    parts = [{"name": name, "model": name} for name in "abc"]
    serve(replica, *parts[:2], {**parts[2], "when": {"dest": ["MIA"]}}, a=3, b=1, c=4)
    rows = {"rows": [row(dest="BOS"), row(dest="MIA")]}
    assert replica.ask(PATH, rows)[2]["predictions"] == [2.75, 3.625]


def test_what_no_part_can_use_is_refused(replica: Any) -> None:
    """An unknown field, a row without an answer, and a part that is not served yet."""
    serve(replica, *({"name": n, "model": n, "when": {"dest": ["MIA"]}} for n in "ab"))
    status, _, problem = replica.ask(PATH, row(dest="BOS"))
    assert (status, problem["detail"]) == (
        400,
        "a row does not match the conditions of any part of the chain",
    )
    status, _, problem = replica.ask(PATH, row(colour="red"))
    assert (status, problem["detail"]) == (400, "unknown field 'colour'")
    two = {"name": "two", "model": "b", "reads": {"distance": "one"}}
    serve(replica, {"name": "one", "model": "a", "reads": {"distance": "one"}}, two)
    status, _, problem = replica.ask(PATH)
    assert (status, problem["detail"]) == (400, "unknown field 'distance'")
    serve(replica, {"name": "one", "model": "a"}, {"name": "two", "model": "gone"})
    assert replica.ask(PATH)[0] == 503


def test_a_chain_cannot_be_streamed(replica: Any) -> None:
    """A stream retries after overload, which would log the earlier parts twice."""
    serve(replica, {"name": "one", "model": "a"})
    assert replica.raw(PATH, "application/x-ndjson", b"{}\n")[0] == 404


@pytest.mark.parametrize(
    "when", [{"dest": ["MIA"]}, {"one": [0, 3], "dest": ["MIA"]}, {"one": [3, 4]}]
)
def test_a_part_that_is_not_ready_fails_only_its_rows(replica: Any, when: dict[str, Any]) -> None:
    serve(replica, {"name": "one", "model": "a"}, {"name": "two", "model": "gone", "when": when})
    assert replica.ask(PATH, row(dest="BOS"))[2]["predictions"] == [2.5]
    assert replica.ask(PATH, row(dest="MIA"))[0] == (503 if "dest" in when else 200)


def test_a_part_is_loaded_when_a_row_needs_it(replica: Any) -> None:
    cities = {"a": "BOS", "b": "MIA", "c": "ORD"}
    serve(replica, *({"name": n, "model": n, "when": {"dest": [c]}} for n, c in cities.items()))
    with patch.object(Predictor, "model", autospec=True, side_effect=Predictor.model) as model:
        assert replica.ask(PATH, row(dest="MIA"))[2]["predictions"] == [3.5]
    assert {call.args[1] for call in model.call_args_list} == {"b"}
