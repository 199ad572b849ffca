"""A model that fails behind its fallback raises an alert, although every request is answered."""

from __future__ import annotations

from pathlib import Path
from random import Random
from typing import Any

import pytest

from tests.support.app.alert_bench import AlertBench
from tests.support.app.installation import wait_until
from tests.support.serving.fallback import PATH, broken, serve
from tondo.app.monitoring.alerts.service import alerting, fallback_alerts
from tondo.features.durations import MINUTE

ROUND = 6 * MINUTE
"""Longer than the pause of any check, and than that of a model that keeps failing."""


@pytest.fixture
def bench(tmp_path: Path, replica: Any, monkeypatch: pytest.MonkeyPatch) -> AlertBench:
    """A control plane that reads the counts of a replica, whose model has a constant."""
    refresh, predictor = alerting.refresh, replica.predictor
    monkeypatch.setattr(alerting, "refresh", lambda *checks: refresh(*checks, wait=MINUTE))
    monkeypatch.setattr(
        fallback_alerts,
        "take_counts",
        lambda _: [predictor.fallback_counts.take(predictor.has_fallback)],
    )
    serve(replica, constant=0.5)
    bench = AlertBench(tmp_path)
    catalog = bench.platform.home.catalog  # which the check opens for itself
    catalog.parent.mkdir(parents=True, exist_ok=True)
    catalog.symlink_to(tmp_path / "catalog.db")
    bench.register()
    bench.deploy(model="late", fallback={"constant": 0.5})
    assert bench.tick() == {}
    return bench


def ask(replica: Any, requests: int) -> int:
    """Sends requests; returns how many of the answers say that the fallback gave them."""
    answers = [replica.ask(PATH)[2] for _ in range(requests)]
    return sum(answer["degradation"]["level"] == 4 for answer in answers)


def test_the_alert_lasts_until_the_model_answers_again(bench: AlertBench, replica: Any) -> None:
    """Rare requests add up, and neither silence nor a restart ends the alert."""
    runtime = broken(replica)
    assert ask(replica, 9) == 9
    assert bench.tick(ROUND) == {}
    ask(replica, 1)
    assert "10 of the last 10 requests" in bench.tick(ROUND)["fallback"].text
    assert bench.tick(ROUND).keys() == {"fallback"}
    bench.restart()
    assert bench.tick(ROUND).keys() == {"fallback"}
    runtime.is_broken = False

    def is_back() -> bool:
        replica.clock.advance(ROUND)
        return ask(replica, 1) == 0

    wait_until(is_back, 60, "the model answers again")
    ask(replica, 10)
    bench.tick(ROUND)  # which still counts the answers from before
    assert ask(replica, 10) == 0
    assert bench.tick(ROUND) == {}
    assert len(bench.recorded()) == 1


def test_the_alert_agrees_with_what_clients_saw(bench: AlertBench, replica: Any) -> None:
    """For a model that fails at random, at rates on both sides of the threshold."""
    random, runtime, outcomes = Random(0), broken(replica), set()
    for _ in range(12):
        rate, requests, fallbacks = random.choice([0, 0.05, 0.3]), random.randint(10, 40), 0
        for _ in range(requests):
            runtime.is_broken = random.random() < rate
            fallbacks += ask(replica, 1)
        replica.clock.advance(ROUND)
        is_open = "fallback" in bench.tick(ROUND)
        assert is_open == (10 * fallbacks > requests)
        outcomes.add(is_open)
    assert outcomes == {True, False}
