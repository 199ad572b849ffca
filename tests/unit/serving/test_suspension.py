"""A model is suspended if it is broken, and never because of the requests that it gets."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import Any

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.support.serving.surfaces_alike import SURFACES, serve
from tondo.features.durations import SECOND
from tondo.features.errors import BadInput, DeadlinePassed, Unavailable
from tondo.features.testing import ManualClock
from tondo.serving.inference.scores import build_custom_input
from tondo.serving.inputs.tensors import Tensor
from tondo.serving.models import suspension
from tondo.serving.models.suspension import ModelCircuitBreaker
from tondo.training.package.own_code.quarantine import Quarantine

FAILURES = (ValueError("bad row"), MemoryError(), DeadlinePassed("too late"))


@pytest.fixture(autouse=True, scope="module")
def checks_at_once() -> Any:
    """Checks run in the caller's thread, so that their outcome is known when a call returns."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(suspension, "run_in_thread", lambda work: work())
        yield


def is_suspended(
    models: ModelCircuitBreaker, check: Callable[[], float], error: Exception | None
) -> bool:
    """Sends a request that ends with this error; returns whether it never reached the model."""
    calls = []

    def work() -> None:
        calls.append(1)
        if error is not None:
            raise error

    with suppress(Unavailable, ValueError, MemoryError):
        models.call("m", check, work)
    return not calls


@given(st.lists(st.sampled_from([None, *FAILURES, *FAILURES]), max_size=100))
def test_no_sequence_of_requests_suspends_a_healthy_model(errors: list[Exception | None]) -> None:
    """Whether they fail or miss their deadline."""
    models = ModelCircuitBreaker(ManualClock(0), {})
    assert not any(is_suspended(models, lambda: 0.001, error) for error in [*errors, None])


@pytest.mark.parametrize("error", FAILURES)
@pytest.mark.parametrize("broken", [lambda: 1 / 0, lambda: 60.0], ids=["fails", "is slow"])
def test_a_broken_model_is_suspended_until_its_check_passes(
    error: Exception, broken: Callable[[], float]
) -> None:
    """Bad requests cannot keep it suspended afterwards."""
    clock = ManualClock(0)
    models = ModelCircuitBreaker(clock, {})
    assert [is_suspended(models, broken, error) for _ in range(6)] == [False] * 5 + [True]
    outcomes = []
    for check in [broken] * 4 + [lambda: 0.001] * 4:
        clock.advance(SECOND)
        outcomes.append(is_suspended(models, check, error))
    assert outcomes == [True] * 7 + [False]


@pytest.mark.parametrize("ask", SURFACES)
@pytest.mark.parametrize(("check", "status"), [(lambda: 0.001, 200), (lambda: 1 / 0, 503)])
def test_the_check_decides_on_every_interface(
    replica: Any, ask: Any, check: Callable[[], float], status: int, caplog: Any
) -> None:
    """After five failed requests, a good one is answered unless the check has failed too."""
    runtime = serve(replica)
    object.__setattr__(replica.predictor.model("late"), "check", check)
    runtime.is_broken = True
    assert [ask(replica)[0] for _ in range(5)] == [500] * 5
    runtime.is_broken = False
    assert ask(replica)[0] == status


def test_only_a_repeat_offender_among_several_callers_is_isolated() -> None:
    """Not after one crash, not for a shared batch, not without others, and not forever."""
    quarantine = Quarantine()
    quarantine.record_exit({1}, 0)
    quarantine.record_exit({1, 2}, 1)
    assert not quarantine.should_isolate(1, 2)
    quarantine.record_exit({1}, 3)
    assert not quarantine.should_isolate(1, 4)
    assert not quarantine.should_isolate(2, 5)
    assert quarantine.should_isolate(1, 6)
    assert not quarantine.should_isolate(2, 602)
    assert not quarantine.should_isolate(1, 603)


@pytest.mark.parametrize("shape", [(2,), (1, 3), (3, 3)])
def test_lists_of_the_wrong_shape_are_the_clients_mistake(shape: tuple[int, ...]) -> None:
    """They never reach the model's code."""
    tensors = {"n": Tensor("n", "FP64", np.zeros(2)), "v": Tensor("v", "FP64", np.zeros(shape))}
    with pytest.raises(BadInput, match="'v' has invalid shape"):
        build_custom_input(tensors, {"n": "number", "v": "list"})
