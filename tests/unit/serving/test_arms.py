"""Several versions of a model at once: who gets which, and what is learnt from it."""

from __future__ import annotations

from collections import Counter
from typing import Any

import pytest

from tests.support.app.installation import wait_until
from tests.support.training.learnable_flights import START
from tests.unit.conftest import BODY
from tondo.features.errors import BadInput, DeadlinePassed
from tondo.serving.arms.evidence import Tally, merge_tallies
from tondo.serving.arms.split import Assignment, Split
from tondo.serving.models.desired import DesiredModel, DesiredState

USERS = [{"user": f"u{i}", "item": i % 7} for i in range(20_000)]


def arms(split: Split, rows: Any = USERS) -> list[str]:
    """The arm of each row."""
    assignment = Assignment(split)
    return [assignment.assign_arm([row], ("user",)) for row in rows]


def test_a_share_is_a_share_of_units_and_only_grows() -> None:
    """Of 20,000 users as many as the share get the new version, and keep it when it grows."""
    small, large = (arms(Split("m", "s", shares={"canary": share})) for share in (0.05, 0.25))
    assert small.count("canary") == pytest.approx(1_000, abs=100)
    assert large.count("canary") == pytest.approx(5_000, abs=200)
    kept = [later for first, later in zip(small, large, strict=True) if first == "canary"]
    assert set(kept) == {"canary"}


def test_two_salts_divide_independently() -> None:
    """Whoever got one experiment's arm is no likelier to get another's."""
    first, second = (arms(Split("m", salt, shares={"b": 0.5})) for salt in ("s1", "s2"))
    cells = Counter(zip(first, second, strict=True))
    assert all(count == pytest.approx(5_000, abs=250) for count in cells.values())
    assert len(cells) == 4


def test_a_request_of_several_units_gets_the_version_that_all_of_them_may_have() -> None:
    """Rows are answered together, and nobody outside the share gets the new version."""
    split = Split("m", "s", shares={"canary": 0.5})
    found = dict(zip((row["user"] for row in USERS), arms(split), strict=True))
    inside = [{"user": user} for user, arm in found.items() if arm == "canary"][:3]
    outside = {"user": next(user for user, arm in found.items() if arm != "canary")}
    assert Assignment(split).assign_arm(inside, ("user",)) == "canary"
    for place in range(4):
        mixed = [*inside[:place], outside, *inside[place:]]
        assert Assignment(split).assign_arm(mixed, ("user",)) == "champion"


def test_arms_of_an_experiment_answer_one_unit_at_a_time() -> None:
    """Requests about two users reach no arm, however different the shares are."""
    split = Split("m", "s", shares={"champion": 0.3, "a": 0.1, "b": 0.4}, arm_salt="e")
    assignment = Assignment(split)
    found = arms(split)
    assert {arm: found.count(arm) / len(found) for arm in ("a", "b")} == pytest.approx(
        {"a": 0.1, "b": 0.4}, abs=0.01
    )
    for arm in ("a", "b"):
        one, other = [row for row, its in zip(USERS, found, strict=True) if its == arm][:2]
        assert assignment.assign_arm([one, {**one, "item": 8}], ("user",)) == arm
        assert assignment.assign_arm([one, other], ("user",)) == "champion"


@pytest.mark.parametrize("by", [(), ("nothing",)])
def test_requests_without_a_unit_are_divided_one_by_one(by: tuple[str, ...]) -> None:
    """A model without entity keys does not send all its requests to the same version."""
    assignment = Assignment(Split("m", "s", shares={"canary": 0.25}, by=by))
    found = [assignment.assign_arm([{"distance": i}], ()) for i in range(4_000)]
    assert found.count("canary") == pytest.approx(1_000, abs=110)


def test_a_chosen_unit_keeps_its_version_over_all_items() -> None:
    """With ``by``, the other keys of a row do not matter."""
    split = Split("m", "s", shares={"canary": 0.5}, by=("user",))
    rows = [{"user": "u1", "item": item} for item in range(50)]
    assert len({Assignment(split).assign_arm([row], ("user", "item")) for row in rows}) == 1


def push(replica: Any, generation: int, split: Split | None, *arms: str) -> None:
    """Serves version 1, and version 2 as each of the arms."""
    models = [DesiredModel("late", 1, "/p", "d1")]
    models += [DesiredModel(f"late@{arm}", 2, "/p", "d2", arm) for arm in arms]
    splits = () if split is None else (split,)
    replica.replica.set_models(DesiredState(tuple(models), (), generation, splits=splits))


def test_an_arm_answers_is_logged_and_becomes_current_without_loading(replica: Any) -> None:
    """The answer and the log name the arm; the promoted version is already in memory."""
    push(replica, 2, Split("late", "s", "1", {"canary": 1.0}), "canary")
    answer = replica.predictor.predict("late", BODY, "r1")
    assert answer["predictions"] == [3.5]
    assert answer["model"] == {"family": "flights.late", "version": 2, "arm": "canary"}
    replica.log.flush()
    ((_, rows),) = replica.sink.tables
    assert [(row["version"], row["arm"]) for row in rows.to_pylist()] == [(2, "canary")]
    replica.serve(2, 3)
    assert replica.predictor.predict("late", BODY, "r2")["model"]["arm"] == "champion"
    assert replica.loaded == ["d1", "d2"]


def test_the_current_version_answers_for_an_arm_that_fails(replica: Any) -> None:
    """No request fails because of a new version, and the evidence has the reason."""
    push(replica, 2, Split("late", "s", "1", {"canary": 1.0}), "canary")
    broken = replica.cache.peek("d2:2").runtime
    broken.predict = lambda matrix: 1 / 0
    for _ in range(3):
        answer = replica.predictor.predict("late", BODY, "r")
        assert (answer["predictions"], answer["model"]["version"]) == ([2.5], 1)
    found = replica.predictor.evidence("late")
    assert found["stage"] == "1"
    tallies = merge_tallies([found["arms"]])
    assert (tallies["canary"].requests, tallies["canary"].failed) == (3, 3)
    assert tallies["canary"].reason == "ZeroDivisionError: division by zero"
    assert tallies["champion"] == Tally(requests=3)


@pytest.mark.parametrize("arm", ["canary", "shadow"])
def test_a_request_that_no_version_can_answer_does_not_count_against_the_new_one(
    replica: Any, arm: str
) -> None:
    """Otherwise a caller could end a rollout with requests that the model's code refuses."""
    shares = {} if arm == "shadow" else {arm: 1.0}
    push(replica, 2, Split("late", "s", "1", shares, shadowed=not shares), arm)
    asked: list[str] = []
    for key in ("d1:1", "d2:2"):
        replica.cache.peek(key).runtime.predict = lambda matrix, key=key: asked.append(key) or 1 / 0
    with pytest.raises(ZeroDivisionError):
        replica.predictor.predict("late", BODY, "r")
    turns = replica.predictor.loaded.trials["late"]._throttle
    wait_until(lambda: len(asked) == 2 and not turns._is_busy, 60, "both versions have failed")
    assert arm not in replica.predictor.evidence("late")["arms"]


@pytest.mark.parametrize(("late_us", "failed"), [(1, 1), (60_000_000, 0)])
def test_a_missed_deadline_counts_only_if_the_client_allowed_enough_time(
    replica: Any, late_us: int, failed: int
) -> None:
    """A version that hangs has failed; one with an impatient client has not."""
    push(replica, 2, Split("late", "s", "1", {"canary": 1.0}, late_us=late_us), "canary")

    def too_late(matrix: Any) -> Any:
        raise DeadlinePassed("too late")

    replica.cache.peek("d2:2").runtime.predict = too_late
    replica.predictor.predict("late", BODY, "r")
    tallies = merge_tallies([replica.predictor.evidence("late")["arms"]])
    assert tallies.get("canary", Tally()).failed == failed


def test_an_invalid_request_is_nobodys_failure(replica: Any) -> None:
    """The evidence counts only what the versions did."""
    push(replica, 2, Split("late", "s", "1", {"canary": 1.0}), "canary")
    for body in ({**BODY, "entities": {}}, {**BODY, "at": "2013-01-01T00:00:00Z"}):
        with pytest.raises(BadInput):
            replica.predictor.predict("late", body, "r")
    assert replica.predictor.evidence("late")["arms"] == {}


def test_a_shadow_scores_and_answers_nobody(replica: Any) -> None:
    """The current version answers; the shadow's scores are in the evidence and in the log."""
    push(replica, 2, Split("late", "s", "1", shadowed=True), "shadow")
    assert replica.predictor.predict("late", BODY, "r")["predictions"] == [2.5]
    wait_until(lambda: "shadow" in replica.predictor.evidence("late")["arms"], 5, "a shadow")
    wait_until(lambda: replica.log.flush().written == 2, 5, "the log")
    logged = {(row["version"], row["arm"]) for _, t in replica.sink.tables for row in t.to_pylist()}
    assert logged == {(1, "champion"), (2, "shadow")}
    arms = merge_tallies([replica.predictor.evidence("late")["arms"]])
    assert (arms["shadow"].scores, arms["champion"].scores) == ((3.5,), (2.5,))


def test_evidence_lasts_as_long_as_its_stage(replica: Any) -> None:
    """Another push keeps it; the next stage begins anew."""
    first = Split("late", "s", "1", {"canary": 1.0})
    push(replica, 2, first, "canary")
    replica.predictor.predict("late", BODY, "r")
    push(replica, 3, first, "canary")
    assert replica.predictor.evidence("late")["arms"]["canary"]["requests"] == 1
    push(replica, 4, Split("late", "s", "2", {"canary": 1.0}), "canary")
    assert replica.predictor.evidence("late") == {"stage": "2", "since": START, "arms": {}}


def test_late_and_degraded_answers_are_counted(replica: Any) -> None:
    """An answer after the split's limit is late; one with a substitute is degraded."""
    push(replica, 2, Split("late", "s", "1", {"canary": 1.0}, late_us=1), "canary")
    replica.reader.served.substitutes[0] = "stale"
    replica.predictor.predict("late", BODY, "r")
    tally = merge_tallies([replica.predictor.evidence("late")["arms"]])["canary"]
    assert (tally.requests, tally.late, tally.degraded) == (1, 1, 1)


def test_nan_is_no_answer(replica: Any) -> None:
    """A version that answers NaN has failed, and the current one answers instead."""
    push(replica, 2, Split("late", "s", "1", {"canary": 1.0}), "canary")
    replica.cache.peek("d2:2").runtime.plus = float("nan")
    assert replica.predictor.predict("late", BODY, "r")["predictions"] == [2.5]
    assert replica.predictor.evidence("late")["arms"]["canary"]["failed"] == 1


def test_nobody_waits_for_an_arm_that_is_not_in_memory(replica: Any) -> None:
    """The current version answers while the other one is loaded."""
    push(replica, 2, Split("late", "s", "1", {"canary": 1.0}), "canary")
    replica.cache.keep({"d1:1"})
    assert replica.predictor.predict("late", BODY, "r")["model"]["version"] == 1
    wait_until(lambda: replica.cache.peek("d2:2"), 5, "the arm is loaded")
    assert replica.predictor.predict("late", BODY, "r")["model"]["version"] == 2


def test_a_shadow_scores_the_first_rows_of_a_large_request(replica: Any) -> None:
    """Both versions are compared on the same rows."""
    push(replica, 2, Split("late", "s", "1", shadowed=True), "shadow")
    replica.predictor.predict("late", {"rows": [BODY] * 100}, "r")
    wait_until(lambda: "shadow" in replica.predictor.evidence("late")["arms"], 5, "a shadow")

    def scores() -> set[int]:
        arms = merge_tallies([replica.predictor.evidence("late")["arms"]])
        return {len(tally.scores) for tally in arms.values()}

    wait_until(lambda: scores() == {32}, 5, "32 pairs of scores")


def test_arms_are_no_models_of_their_own(replica: Any) -> None:
    """The list has the model once, but a person can ask the new version directly."""
    push(replica, 2, Split("late", "s", "1", {"canary": 0.01}), "canary")
    assert [model["name"] for model in replica.predictor.models()] == ["late"]
    assert replica.predictor.predict("late@canary", BODY, "r")["predictions"] == [3.5]
