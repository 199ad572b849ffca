"""What stands in for a model that cannot answer: flagged, counted, and never silent."""

from __future__ import annotations

import json
from typing import Any

import pyarrow as pa
import pytest

from tests.support.app.installation import wait_until
from tests.support.serving.fallback import PATH, broken, serve
from tests.support.serving.surfaces_alike import table
from tests.support.serving.tables import ARROW
from tests.unit.conftest import BODY
from tondo.features.durations import SECOND
from tondo.features.errors import Unavailable
from tondo.features.online.served import Served
from tondo.serving.inputs.policy import ServingPolicy
from tondo.serving.models.desired import DesiredModel, DesiredState


def blind(replica: Any, substitute: str = "none") -> None:
    """The store says nothing; every value is missing, or that default."""
    states, substitutes = ["error"] * 5, [substitute] * 5
    replica.reader.served = Served([1.0, 0, 0.0, False, ""], states, substitutes, {})


def counted(replica: Any) -> list[tuple[str, dict[str, str]]]:
    """What was counted of degraded answers."""
    replica.metrics.flush()
    return [(name, labels) for name, _, labels in replica.exporter.counts if "fallback" in name]


def test_another_model_answers_for_one_that_fails(replica: Any, caplog: Any) -> None:
    """The answer says who gave it and why; the reason is in the log, not in the answer."""
    serve(replica, fallback="simple", constant=0.5)
    broken(replica)
    status, _, answer = replica.ask(PATH)
    assert (status, answer["predictions"]) == (200, [8.5])
    assert answer["model"] == {"family": "flights.late", "version": 7, "arm": "champion"}
    assert answer["degradation"] == {
        "level": 4, "features": {}, "fallback": "simple", "reason": "failed",
    }  # fmt: skip
    assert counted(replica) == [("tondo_fallbacks_total", {"reason": "failed"})]
    assert "secret" in str(caplog.records[0].exc_info)


def test_the_constant_answers_every_row(replica: Any, caplog: Any) -> None:
    """It is the last resort: no version gave it."""
    serve(replica, fallback="gone", constant=0.25)
    broken(replica)
    answer = replica.predictor.predict("late", {"rows": [BODY, BODY]}, "r")
    assert answer["predictions"] == [0.25, 0.25]
    assert answer["model"] == {"family": "flights.late", "version": 0, "arm": "fallback"}
    assert answer["degradation"]["fallback"] == "constant"
    assert replica.log.flush().written == 2


def test_a_model_that_could_not_be_loaded_has_its_fallback(replica: Any, caplog: Any) -> None:
    """Without one, the failure is the service's: 503, as under /v2."""
    replica.refused["bad"] = Unavailable("the package is not there")
    models = (DesiredModel("new", 1, "/p", "bad"), DesiredModel("other", 1, "/p", "bad"))
    policies = (ServingPolicy("new", constant=1.0), ServingPolicy("other", tier=1))
    replica.replica.set_models(DesiredState(models, (), 2, policies))
    status, _, answer = replica.ask("/v1/models/new/predict")
    assert (status, answer["degradation"]["reason"]) == (200, "not loaded")
    assert replica.ask("/v1/models/other/predict")[0] == 503


def test_it_answers_however_the_rows_come(replica: Any, caplog: Any) -> None:
    """As an Arrow stream and by the line, too, though the model is not there to say its fields."""
    replica.refused["bad"] = Unavailable("the package is not there")
    models = (DesiredModel("new", 1, "/p", "bad"), DesiredModel("simple", 7, "/p", "d7"))
    path, row = "/v1/models/new/predict", json.dumps(BODY).encode()
    rows = table(carrier="UA", distance=100, hour=18, dest="BOS")
    for stand_in, score in (({"fallback": "simple"}, 8.5), ({"constant": 0.5}, 0.5)):
        policy = ServingPolicy("new", **stand_in)
        replica.replica.set_models(DesiredState(models, (), 2, (policy,)))
        _, _, line = replica.raw(path, "application/x-ndjson", row)
        assert json.loads(line)["prediction"] == score
        _, _, answer = replica.raw(path, ARROW, rows)
        assert pa.ipc.open_stream(answer).read_all()["prediction"].to_pylist() == [score]


def test_a_model_does_not_guess_while_the_store_is_out(replica: Any) -> None:
    """Without features and defaults the fallback answers; where defaults are allowed, the model."""
    serve(replica, constant=0.5)
    blind(replica)
    answer = replica.predictor.predict("late", BODY, "r")
    assert (answer["predictions"], answer["degradation"]["reason"]) == ([0.5], "no features")
    blind(replica, "default")
    answer = replica.predictor.predict("late", BODY, "r")
    assert (answer["predictions"], answer["degradation"]["level"]) == ([2.0], 2)


def test_a_blind_fallback_is_none(replica: Any) -> None:
    """A stand-in that reads the same dead store can say no more than the model."""
    serve(replica, fallback="simple", constant=0.5)
    blind(replica)
    answer = replica.predictor.predict("late", BODY, "r")
    assert answer["degradation"]["fallback"] == "constant"


def test_without_a_fallback_nothing_changes(replica: Any, caplog: Any) -> None:
    """A failure is a 500, and a model without features answers with what is missing, as said."""
    blind(replica)
    assert replica.ask(PATH)[2]["degradation"]["level"] == 2
    broken(replica)
    assert replica.ask(PATH)[0] == 500


@pytest.mark.parametrize("body", [b"{", {"entities": {"carrier": 3}}, {"rows": []}])
def test_what_is_wrong_with_a_request_stays_wrong(replica: Any, body: object) -> None:
    """A fallback is for the model's faults, not for the caller's."""
    serve(replica, constant=0.5)
    assert replica.ask(PATH, body)[0] == 400


def test_a_model_that_fails_again_and_again_is_spared(replica: Any, caplog: Any) -> None:
    """Its breaker opens; it is tried once a second and answers again when it can."""
    serve(replica, constant=0.5)
    runtime = broken(replica)

    def reason() -> str:
        answer = replica.predictor.predict("late", BODY, "r")
        return str(answer["degradation"].get("reason", ""))

    assert [reason() for _ in range(9)] == ["failed"] * 5 + ["unavailable"] * 4
    assert runtime.asked == 5
    runtime.is_broken = False

    def is_back() -> bool:
        replica.clock.advance(SECOND)
        return reason() == ""

    wait_until(is_back, 60, "the model answers again")


def test_a_stand_in_that_fails_again_and_again_is_spared_too(replica: Any, caplog: Any) -> None:
    """Then the constant answers at once; a stand-in that works again is asked again."""
    serve(replica, fallback="simple", constant=0.5)
    broken(replica)
    runtime = broken(replica, "simple")

    def stand_in() -> object:
        return replica.predictor.predict("late", BODY, "r")["degradation"]["fallback"]

    assert [stand_in() for _ in range(9)] == ["constant"] * 9
    assert runtime.asked == 5
    runtime.is_broken = False

    def is_back() -> bool:
        replica.clock.advance(SECOND)
        return stand_in() == "simple"

    wait_until(is_back, 60, "the stand-in answers again")


def test_a_model_is_spared_until_it_is_another(replica: Any, caplog: Any) -> None:
    """What is deployed beside it changes nothing; its new version begins with a clean record."""
    policy = (ServingPolicy("late", constant=0.5),)
    serve(replica, constant=0.5)
    runtime = broken(replica)
    for _ in range(5):
        replica.predictor.predict("late", BODY, "r")
    late, beside = DesiredModel("late", 1, "/p", "d1"), DesiredModel("beside", 1, "/p", "d9")
    replica.replica.set_models(DesiredState((late, beside), (), 3, policy))
    replica.predictor.predict("late", BODY, "r")
    assert runtime.asked == 5
    replica.replica.set_models(DesiredState((DesiredModel("late", 2, "/p", "d2"),), (), 4, policy))
    assert replica.predictor.predict("late", BODY, "r")["predictions"] == [3.5]


def test_a_name_with_an_at_has_its_own_fallback(replica: Any) -> None:
    """A model may be called like an arm of another one."""
    model = DesiredModel("late@home", 1, "/p", "d1")
    policies = (ServingPolicy("late@home", constant=0.5),)
    replica.replica.set_models(DesiredState((model,), (), 2, policies))
    blind(replica)
    answer = replica.predictor.predict("late@home", BODY, "r")
    assert (answer["predictions"], answer["degradation"]["reason"]) == ([0.5], "no features")
