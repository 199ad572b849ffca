"""The control loop is killed before or after each thing that it does; the next one goes on."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.app.control_bench import FAMILY, ControlBench
from tests.support.deadly import Deadly, Killed
from tondo.app.cluster.lifecycle.service.loop import plane
from tondo.features.durations import HOUR
from tondo.serving.arms.evidence import Tally

ROLLOUT = {"shadow": "1h", "steps": [25, 100], "every": "1h"}
PHASES = ["Validating", "Staging", "Shadow", "Canary", "Promoting", "Steady"]


def rolled_out(folder: Path, deadly: Deadly, monkeypatch: pytest.MonkeyPatch) -> ControlBench:
    """Version 2 takes over from version 1 in stages, with a new loop after each death."""
    bench = ControlBench(folder)
    bench.register()
    bench.deploy(rollout=ROLLOUT)
    bench.plane.step()
    bench.world.tallies = dict.fromkeys(("champion", "shadow", "canary"), Tally(requests=1_000))
    monkeypatch.setattr(bench.catalog, "set_status", deadly.around(bench.catalog.set_status))
    monkeypatch.setattr(bench.world, "push", deadly.around(bench.world.push))
    monkeypatch.setattr(plane, "save_state", deadly.around(plane.save_state))
    judge = deadly.around(bench.judge)
    bench.judge = judge  # type: ignore[assignment]
    bench.plane = bench.make_plane()
    bench.register()
    for _ in range(4):
        for _ in range(3):
            try:
                bench.plane.step()
                break
            except Killed:
                bench.plane = bench.make_plane()
        bench.clock.moment += HOUR
    return bench


@pytest.mark.thorough
def test_a_killed_loop_leaves_no_trace(tmp_path: Path) -> None:
    """Wherever it dies, the version takes over once, through the same phases, and is served."""
    for moment in range(1, 100):
        folder, deadly = tmp_path / str(moment), Deadly(moment)
        folder.mkdir()
        with pytest.MonkeyPatch.context() as patch:
            bench = rolled_out(folder, deadly, patch)
        events = bench.catalog.events("Deployment", "fraud")
        phases = [event.data["to"] for event in events if event.action == "phase"]
        assert phases[-len(PHASES) :] == PHASES, moment
        assert (bench.phase, bench.served) == ("Steady", {2}), moment
        assert {model.name for model in bench.world.pushes[-1].models} == {FAMILY}
        if deadly.left > 0:
            break
    assert 20 < moment < 99, "every moment had its death"
