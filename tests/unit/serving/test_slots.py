"""What is served follows the desired state, and never gets worse on the way."""

from __future__ import annotations

import threading
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from tests.support.app.control_bench import FAMILY, ControlBench
from tests.unit.conftest import BODY
from tondo.features.durations import MINUTE
from tondo.features.errors import Unavailable
from tondo.serving.errors import UnknownModel
from tondo.serving.models.desired import DesiredState, load_state


def test_a_new_version_takes_over_at_once(replica: Any) -> None:
    """After the swap every answer is the new version's; going back needs no load."""
    assert replica.serve(2, 2).ready
    assert replica.predictor.predict("late", BODY, "r")["predictions"] == [3.5]
    assert replica.serve(1, 3).serving == 1
    assert replica.predictor.predict("late", BODY, "r")["predictions"] == [2.5]
    assert replica.loaded == ["d1", "d2"]


def test_an_older_state_changes_nothing(replica: Any) -> None:
    """Two pushes that overtake each other end in the newer state, also after a restart."""
    replica.serve(2, 5)
    replica.replica.set_models(DesiredState((), (), 4))
    assert replica.serve(1, 4).serving == 2
    kept = load_state(replica.state_file)
    assert kept is not None
    assert (kept.generation, kept.models[0].version) == (5, 2)


def test_what_is_no_longer_wanted_is_dropped(replica: Any) -> None:
    """A model that the state does not name is not served any more."""
    replica.replica.set_models(DesiredState((), (), 2))
    with pytest.raises(UnknownModel):
        replica.predictor.predict("late", BODY, "r")


def test_a_replica_comes_back_from_its_own_disk(replica: Any, tmp_path: Path) -> None:
    """A restarted replica serves what the last one was told, without the control loop."""
    replica.serve(2, 2)
    again = type(replica)(tmp_path)
    again.replica.start()
    try:
        assert again.predictor.predict("late", BODY, "r")["predictions"] == [3.5]
    finally:
        again.replica.close()


def test_a_damaged_state_file_is_left_for_the_next_push(replica: Any, tmp_path: Path) -> None:
    """A replica that cannot read its state waits, and the push mends the file."""
    replica.state_file.write_bytes(replica.state_file.read_bytes().replace(b"late", b"lake"))
    again = type(replica)(tmp_path)
    again.replica.start()
    try:
        assert again.predictor.models() == []
        again.serve(3, 1)
    finally:
        again.replica.close()
    state = load_state(replica.state_file)
    assert state is not None
    assert state.models[0].version == 3


@pytest.mark.parametrize(("kind", "transient"), [(Unavailable, True), (ValueError, False)])
def test_a_load_is_retried_after_an_outage(replica: Any, kind: Any, transient: bool) -> None:
    """A replica that starts during an outage gets no new state that would make it try again."""
    replica.refused["d2"] = kind("it timed out")
    status = replica.serve(2, 2)
    assert (status.ready, status.transient) == (False, transient)
    replica.refused.clear()
    replica.slots.status()
    for thread in threading.enumerate():
        if thread.name == "tondo:reload":
            thread.join()
    assert replica.slots.status()[0].serving == (2 if transient else 1)


def test_a_served_version_is_retried_with_backoff(replica: Any, tmp_path: Path) -> None:
    """After a restart nothing else answers, so the kind of error does not matter."""
    replica.serve(2, 2)
    again = type(replica)(tmp_path)
    again.refused["d2"] = RuntimeError("its backend is down")
    again.replica.start()
    try:
        again.slots.retry_loads()
        again.refused.clear()
        again.slots.retry_loads()
        assert again.predictor.models() == [], "the pause is not over"
        again.predictor.clock.advance(MINUTE)
        again.slots.status()
        for thread in threading.enumerate():
            if thread.name == "tondo:reload":
                thread.join()
        assert again.predictor.predict("late", BODY, "r")["predictions"] == [3.5]
    finally:
        again.replica.close()


def test_a_deployment_without_a_version_says_so(replica: Any, tmp_path: Path) -> None:
    """It is still a 404, and the control loop stops naming it once it is served."""
    control = ControlBench(tmp_path)
    control.deploy()
    control.plane.step()
    replica.replica.set_models(replace(control.world.pushes[-1], generation=2))
    status, _, problem = replica.ask(f"/v1/models/{FAMILY}/predict")
    assert (status, "its deployment has no version" in problem["detail"]) == (404, True)
    assert replica.ask("/v1/models/other/predict")[2]["detail"] == "model 'other' is not served"
    control.register()
    control.plane.step()
    assert (control.served, control.world.pushes[-1].policies) == ({1}, ())
