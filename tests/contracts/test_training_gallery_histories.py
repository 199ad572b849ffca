"""The model registry is linearizable, whatever happens to its writer."""

from __future__ import annotations

import shutil
import subprocess
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import orjson
import pytest

from tests.servers.process import missing
from tests.support.training.registry_histories import CLIENTS, OPERATIONS, Operation, record

CHECKER = Path(__file__).resolve().parents[1] / "linearizability"
pytestmark = pytest.mark.thorough
Judge = Callable[[Sequence[Sequence[Operation]]], list[str]]


@pytest.fixture(scope="module")
def judge(tmp_path_factory: pytest.TempPathFactory) -> Judge:
    """Judges histories: each is Ok or Illegal."""
    if shutil.which("go") is None:
        missing("Go", "apt-get install golang-go")
    checker = tmp_path_factory.mktemp("checker") / "checker"
    subprocess.run(["go", "build", "-o", str(checker), "."], cwd=CHECKER, check=True, timeout=280)

    def judge(histories: Sequence[Sequence[Operation]]) -> list[str]:
        lines = b"\n".join(map(orjson.dumps, histories))
        done = subprocess.run([checker], input=lines, stdout=subprocess.PIPE, check=True)
        return done.stdout.decode().split()

    return judge


@pytest.fixture(scope="module", params=[1, pytest.param(100, marks=pytest.mark.release)])
def histories(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> list[list[Operation]]:
    """What clients saw while the writer was killed and stopped; each history has its own home."""

    def disturbed(seed: int) -> list[Operation]:
        """One in which a change took effect although its answer was lost, which takes some luck."""
        for attempt in range(10):
            history = record(tmp_path_factory.mktemp("home"), seed + attempt * request.param)
            if any("return" not in operation for operation in history):
                break
        return history

    return [disturbed(seed) for seed in range(request.param)]


@pytest.mark.timeout(3600)
def test_every_history_is_linearizable(judge: Judge, histories: list[list[Operation]]) -> None:
    """Five clients create versions, move aliases and read, and some never get their answer."""
    assert judge(histories) == ["Ok"] * len(histories)
    operations = [operation for history in histories for operation in history]
    assert len(operations) > len(histories) * CLIENTS * OPERATIONS / 2
    assert sum("return" not in operation for operation in operations) >= len(histories)


def test_a_duplicate_number_in_a_long_history_is_found(
    judge: Judge, histories: list[list[Operation]]
) -> None:
    """One wrong answer among a thousand right ones is enough."""
    planted = [dict(operation) for operation in histories[0]]
    made = [o for o in planted if o["name"] == "create" and "return" in o and o["answer"] > 1]
    made[len(made) // 2]["answer"] -= 1
    assert judge([planted]) == ["Illegal"]


def during(call: int, end: int | None, name: str, **about: Any) -> Operation:
    """An operation on one family; without an end, its answer was lost."""
    times = {"call": call} if end is None else {"call": call, "return": end}
    return {"family": "f", "name": name, **times, **about}


FIRST = during(1, 2, "create", run=7, answer=1)
SECOND = during(3, 4, "create", run=8, answer=2)
CHAMPION = during(5, 6, "move", to=1, expect=0, answer=0, place=1)


@pytest.mark.parametrize(
    ("planted", "verdict"),
    [
        ([during(7, 8, "move", to=2, expect=0, answer=0, place=2)], "Illegal"),  # a lost update
        ([during(5, 8, "move", to=2, expect=0, answer=1)], "Ok"),  # refused, as it should be
        ([during(7, 8, "get", answer=0)], "Illegal"),  # a stale read
        ([during(6, 8, "get", answer=0)], "Ok"),  # began before the end of the move
        ([during(7, 8, "list", runs=[7])], "Illegal"),  # a stale list
        ([during(4, 8, "list", runs=[7])], "Ok"),
        ([during(7, 8, "create", run=9, answer=2)], "Illegal"),  # a duplicate number
        ([during(7, 8, "create", run=9, answer=4)], "Illegal"),  # a gap
        ([during(7, 8, "create", run=8, answer=2)], "Ok"),  # the same draft again
        ([during(7, 8, "create", run=8, answer=3)], "Illegal"),  # one draft, two versions
        ([during(7, None, "move", to=2, expect=1, answer=0, place=2)], "Ok"),
        (
            [
                during(7, None, "move", to=2, expect=1, answer=0, place=2),
                during(9, 10, "get", answer=1, run=7),
                during(11, 12, "get", answer=2, run=8),
            ],
            "Ok",  # it took effect long after its client gave up
        ),
        (
            [
                during(7, None, "move", to=2, expect=1, answer=0, place=2),
                during(9, 10, "get", answer=2, run=8),
                during(11, 12, "get", answer=1, run=7),
            ],
            "Illegal",  # it was undone
        ),
    ],
)
def test_the_checker_finds_planted_violations(
    judge: Judge, planted: list[Operation], verdict: str
) -> None:
    """A lost update, a stale read, a duplicate number; but nothing that is allowed."""
    assert judge([[FIRST, SECOND, CHAMPION, *planted]]) == [verdict]
