"""An alert is open exactly while its cause lasts."""

from __future__ import annotations

from pathlib import Path

from tests.control_bench import FAMILY, ControlBench
from tondo.app.control.alerts import alerts_in
from tondo.app.control.catalog import Put
from tondo.app.control.resources import Status, make
from tondo.app.control.service_levels import Counts


def test_what_is_wrong_is_found_in_the_state(tmp_path: Path) -> None:
    """A rollout that was taken back, drift, and a budget that would not last."""
    bench = ControlBench(tmp_path)
    bench.register()
    bench.deploy()
    bench.plane.step()
    month = {FAMILY: Counts(1_000_000, 500)}
    assert alerts_in(bench.catalog.list(), {FAMILY: Counts(100_000, 100)}, month.__getitem__) == []
    bench.register()
    bench.world.unloadable[bench.gallery.get(FAMILY, 2).digest] = "no such operator"
    bench.plane.step()
    bench.catalog.write([Put(make("Monitor", "watch", {"family": FAMILY}), 0)])
    bench.catalog.set_status("Monitor", "watch", Status(1, "Drifted", (), {"alert": "it drifted"}))
    month = {FAMILY: Counts(998_000, 2_000)}
    found = alerts_in(bench.catalog.list(), {FAMILY: Counts(98_000, 2_000)}, month.__getitem__)
    assert [(alert.resource, alert.kind) for alert in found] == [
        ("Monitor/watch", "drift"),
        ("Deployment/fraud", "rollout"),
        ("Deployment/fraud", "budget"),
        ("Deployment/fraud", "spent"),
    ]
    assert "no such operator" in found[1].text
    slow = {FAMILY: Counts(1_000, 0, late=200)}
    (late,) = (a for a in alerts_in(bench.catalog.list(), slow, slow.get) if a.kind == "late")
    assert late.text == "20% of 1,000 answers in the last hour took longer than the promised 50 ms"
    assert "20 times as many as the promised 0.999 allows" in found[2].text
