"""The desired state survives on disk, whole or not at all."""

from dataclasses import replace
from pathlib import Path

import pytest

from tondo.features.errors import DamagedData
from tondo.serving.arms.split import Split
from tondo.serving.inputs.policy import ServingPolicy
from tondo.serving.models.desired import DesiredModel, DesiredState, load_state, save_state

STATE = DesiredState(
    models=(DesiredModel("flights.arrival_delay", 3, "/p", "abc", "champion", bytes=30, tier=1),),
    services=({"name": "arrival_delay"},),
    generation=7,
    policies=(ServingPolicy("late", tier=1, constant=0.5),),
    splits=(Split("late", "s", "1", {"canary": 0.25}, by=("carrier",), late_us=5),),
)


def test_a_saved_state_comes_back_equal(tmp_path: Path) -> None:
    """What was saved is what is loaded; files from before there were policies are read, too."""
    path = tmp_path / "run" / "serving.json"
    save_state(path, STATE)
    assert load_state(path) == STATE
    data = STATE.data()
    del data["policies"]
    assert DesiredState.of(data) == replace(STATE, policies=())


def test_no_file_is_no_state(tmp_path: Path) -> None:
    """A replica that never got a state finds none."""
    assert load_state(tmp_path / "serving.json") is None


def test_a_damaged_file_is_refused(tmp_path: Path) -> None:
    """With any one byte changed, or without its end, it is never half believed."""
    path = tmp_path / "serving.json"
    save_state(path, STATE)
    content = path.read_bytes()
    damaged = [content[:-5]]
    for i in range(len(content)):
        damaged.append(content[:i] + bytes([content[i] ^ 0x01]) + content[i + 1 :])
    for each in damaged:
        path.write_bytes(each)
        with pytest.raises(DamagedData):
            load_state(path)
