"""Rollouts from the control loop to real replicas: a good version wins, a bad one is taken back."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from tests.support.app.control_bench import FAMILY, ControlBench
from tests.support.app.installation import wait_until
from tondo.app.catalog.deployment_status import ReplicaModelReport, ReplicaReports
from tondo.app.cluster.lifecycle.service.loop.world import MemoryClusterRuntime
from tondo.features.durations import HOUR
from tondo.features.online.blocks import ServedBlock
from tondo.serving.models.desired import DesiredState

ROLLOUT = {"shadow": "1h", "steps": [25, 100], "every": "1h", "min_requests": 20}


class Replicas(MemoryClusterRuntime):
    """Replicas as Serve runs them, but in this process."""

    def __init__(self, benches: Sequence[Any]) -> None:
        super().__init__()
        self.benches = benches

    def replicas(self) -> Sequence[ReplicaReports]:
        """What each replica says about its models."""
        names = ("serving", "digest", "ready", "reason", "evidence", "generation")
        told = [[s.data() for s in b.replica.slots.status()] for b in self.benches]
        return [
            {s["name"]: ReplicaModelReport(*(s[name] for name in names)) for s in each}
            for each in told
        ]

    def push(self, state: DesiredState) -> None:
        """Gives every replica the state."""
        for each in self.benches:
            each.replica.set_models(state)


def varied(reader: Any, rows: Sequence[Any], q: Sequence[int]) -> ServedBlock:
    """The features of each customer, whose first one says who it is."""
    served = reader.served
    first = [int(row["carrier"][1:]) % 10 / 10 for row in rows]
    return ServedBlock.from_rows([replace(served, values=[x, *served.values[1:]]) for x in first])


class Live(ControlBench):
    """A control plane over two real replicas, with customers who ask for predictions."""

    def __init__(self, folder: Path, benches: Sequence[Any]) -> None:
        super().__init__(folder)
        self.benches = benches
        self.world = Replicas(benches)
        for bench in benches:
            bench.predictor.clock = self.clock
            bench.reader.read = partial(varied, bench.reader)
        self.plane = self.make_plane()
        self.register()
        self.deploy(rollout=ROLLOUT)
        self.plane.step()

    def ask(self, customers: int = 400) -> dict[int, int]:
        """Each customer asks once; how many got an answer of each version."""
        found: dict[int, int] = {}
        for number in range(customers):
            bench = self.benches[number % len(self.benches)]
            body = {
                "entities": {"carrier": f"c{number}"},
                "request": {"distance": 100, "hour": 18, "dest": "BOS"},
            }
            version = bench.predictor.predict(FAMILY, body, f"r{number}")["model"]["version"]
            found[version] = found.get(version, 0) + 1
        return found

    def shadowed(self) -> None:
        """Customers ask until the shadows have scored enough of it."""

        def enough() -> bool:
            self.ask(20)
            told = [b.predictor.evidence(FAMILY).get("arms", {}) for b in self.benches]
            return all(arms.get("shadow", {}).get("requests", 0) >= 20 for arms in told)

        wait_until(enough, 20, "shadows score requests")

    def pass_hour(self) -> str:
        """An hour later; returns the phase."""
        self.clock.moment += HOUR
        self.plane.step()
        return self.phase

    def change(self, version: int, change: Callable[[Any], None]) -> None:
        """Changes the loaded model of a version in every replica."""
        digest = self.gallery.get(FAMILY, version).digest
        for bench in self.benches:
            change(bench.cache.peek(f"{digest}:{version}").runtime)


@pytest.fixture
def live(replica: Any, tmp_path: Path) -> Iterator[Live]:
    """Version 1 is served by two replicas."""
    benches = [type(replica)(tmp_path / str(number)) for number in range(2)]
    yield Live(tmp_path, benches)
    for bench in benches:
        bench.replica.close()


def like_the_first(runtime: Any) -> None:
    """Lets a later version score as version 1 does."""
    runtime.plus = 1.0


@pytest.mark.thorough
def test_a_good_version_wins(live: Live) -> None:
    """It scores, then answers its share of customers, then all; nobody is refused."""
    live.register()
    live.plane.step()
    live.change(2, like_the_first)
    live.shadowed()
    assert live.ask() == {1: 400}
    assert live.pass_hour() == "Canary"
    shares = live.ask()
    assert shares[2] == pytest.approx(100, abs=35)
    assert live.ask() == shares, "a customer keeps the version"
    assert live.pass_hour() == "Steady"
    assert live.ask() == {2: 400}


def broken(runtime: Any) -> None:
    """Lets a model fail."""
    runtime.predict = lambda matrix: 1 / 0


@pytest.mark.thorough
def test_a_version_that_breaks_at_a_quarter_is_taken_back(live: Live) -> None:
    """The next look finds it; the customers got answers of version 1, no errors."""
    live.register()
    live.plane.step()
    live.change(2, like_the_first)
    live.shadowed()
    assert live.pass_hour() == "Canary"
    live.change(2, broken)
    assert sum(live.ask(100).values()) == 100
    live.plane.step()
    assert live.phase == "RolledBack"
    assert "ZeroDivisionError" in live.message
    assert live.ask() == {1: 400}
