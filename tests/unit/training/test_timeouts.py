"""A timeout or a kill during a training is retried, and is never taken for a fault of the model."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from tests.support.training.learnable_flights import flights_model
from tests.support.training.run import Runner
from tondo.features.errors import DamagedData, Unavailable, Unfinished, is_transient
from tondo.training.definition import parameters
from tondo.training.package import child
from tondo.training.package.validation import compare_samples

MODEL = flights_model(4_000, rounds=2)


@pytest.mark.thorough
def test_a_training_retries_a_validation_that_times_out(tmp_path: Path, monkeypatch: Any) -> None:
    """A fault of the package is not retried, and an unmeasured champion decides no gate."""
    runner, errors = Runner(tmp_path), list[Exception]()

    def validate(path: Path, digest: str) -> Any:
        if errors:
            raise errors.pop()
        return compare_samples(path, digest)

    def unreachable(*arguments: object) -> None:
        raise Unavailable("the lake does not answer")

    monkeypatch.setattr("tondo.training.run.validate_in_child", validate)
    errors[:] = [Unfinished("too slow")] * 3
    with pytest.raises(Unfinished):
        runner.run(MODEL, "busy")
    errors[:] = [DamagedData("it timed out")]
    with pytest.raises(DamagedData):
        runner.run(MODEL, "damaged")
    errors[:] = [Unfinished("too slow")] * 2
    champion = runner.run(MODEL, "patient").package
    monkeypatch.setattr("tondo.training.gates.comparison.join_champion_features", unreachable)
    with pytest.raises(Unavailable, match="the champion could not be evaluated"):
        runner.run(MODEL, "challenger", champion)
    assert len(runner.ports.gallery.list()) == 1


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("code", "transient"),
    [
        ("import os; os.kill(os.getpid(), 9)", True),
        ("from tondo.features.errors import Unavailable; raise Unavailable('away')", True),
        ("raise ValueError('it timed out (signal 9)')", False),
    ],
)
def test_the_kind_of_a_failure_survives_its_process(code: str, transient: bool) -> None:
    """Its words play no part."""
    with pytest.raises(DamagedData) as caught:
        child.run_in_subprocess("builtins:exec", code)
    assert is_transient(caught.value) == transient


def test_a_timeout_is_not_remembered_as_a_bad_parameter(monkeypatch: Any) -> None:
    """The next check in the same process asks again."""
    errors = [Unfinished("too slow")] * child.MAX_ATTEMPTS

    def run_in_subprocess(*arguments: str) -> None:
        if errors:
            raise errors.pop()

    monkeypatch.setattr(parameters, "run_in_subprocess", run_in_subprocess)
    model = flights_model(4_000, parameters={"max_depth": 7, "eta": 0.0123})
    with pytest.raises(Unfinished, match="could not be checked"):
        parameters.check_parameters(model)
    parameters.check_parameters(model)
