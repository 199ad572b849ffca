"""A 60-day churn label feeds live quality, rollouts, experiments and drift monitors."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import numpy as np
import pytest
from starlette.testclient import TestClient

from tests.support.app.live_labels import (
    FAMILY,
    open_shop,
    payment_rows,
    returning_payments,
    start_experiment,
    start_rollout,
    store_log,
    write_shop,
)
from tests.support.training.learnable_flights import START
from tests.unit.conftest import DEPLOYMENT
from tondo.app.api.application import build_app
from tondo.app.api.console.rendering import CONSOLE_PATH
from tondo.app.installation.compose import Platform
from tondo.app.models.automation.service.periodic_tasks import RolloutCheckScheduler
from tondo.app.monitoring.quality.service.outcomes import load_live_model
from tondo.app.serving.deployments.service.rollout_outcomes import compare_outcomes
from tondo.app.times import format_time
from tondo.features.durations import DAY, HOUR
from tondo.features.testing import ManualClock
from tondo.training.gallery import ModelVersion

pytestmark = pytest.mark.thorough


@pytest.fixture
def shop(tmp_path: Path) -> Path:
    """The churn project."""
    return write_shop(tmp_path / "shop")


def without_access_control(platform: Platform) -> Platform:
    """The same installation with ``http.auth`` set to off."""
    http = platform.settings.http.model_copy(update={"auth": "off"})
    return Platform(platform.settings.model_copy(update={"http": http}))


def write_resource(shop: Path, kind: str, name: str, spec: str) -> None:
    """Adds a resource to the project."""
    header = f"apiVersion: tondo/v1\nkind: {kind}\nmetadata: {{name: {name}}}\n"
    (shop / f"{kind.lower()}.yaml").write_text(f"{header}spec: {{{spec}}}\n")


def write_experiment(shop: Path, fields: str) -> None:
    """Adds an experiment with two arms."""
    arms = "arms: [{name: control}, {name: deeper, version: 2}]"
    write_resource(shop, "Experiment", "deeper-trees", f"model: shop.fraud, {arms}, {fields}")


def register_versions(platform: Platform, *versions: tuple[str, str]) -> None:
    """Registers versions by their service and their label's window."""
    text = load_live_model(platform, FAMILY).spine.label_text()
    with platform.gallery_writer("test") as gallery:
        for index, (service, window) in enumerate(versions):
            label = text.replace("60d", window)
            gallery.create(ModelVersion(FAMILY, str(index) * 64, service, inputs={"label": label}))


def test_quality_counts_only_complete_outcomes_of_the_same_label(tondo: Any, shop: Path) -> None:
    """Version 1 had another service, version 2 another label, and the payments stop on day 70."""
    cards = np.arange(200)
    platform = open_shop(tondo, shop, 99, returning_payments(cards[::2], 70))
    register_versions(platform, ("old", "60d"), ("fraud", "30d"))
    at, services = START + (cards >= 100) * 20 * DAY, np.where(cards < 20, "fraud", "old")
    store_log(
        platform, cards, at, version=1 + (cards < 20), service=services, prediction=cards % 2 / 2
    )
    result = tondo("monitor", "quality", FAMILY, "-o", "json").data
    (first, second), due = result["versions"], format_time(START + 80 * DAY)
    assert (result["within"], first["labelled"], first["metrics"]["auc"]) == (60 * DAY, 80, 1)
    assert first["pending"] == {"count": 100, "first": due, "last": due}
    assert not second["metrics"]
    assert "the label has changed" in second["remark"]
    table = tondo("monitor", "quality", FAMILY, "--within", "60d")
    assert "COMPLETE BY" in table.out
    assert "100 predictions: overdue, because the data of payments" in table.err
    assert "Omit --within" in tondo("monitor", "quality", FAMILY, "--within", "7d").err
    start_rollout(platform, 1, 2)
    assert "version 2 cannot be compared" in tondo("rollout", "check", "fraud").out


@pytest.mark.parametrize("card_count", [600, 12])
def test_a_rollout_counts_each_entity_once(tondo: Any, shop: Path, card_count: int) -> None:
    """The same errors are significant for many cards, but not for a few that were scored often."""
    cards = np.arange(600) % card_count
    platform = open_shop(tondo, shop, 59, returning_payments(cards, 70))
    store_log(
        platform, cards, START + np.arange(600), version=1 + cards % 2, prediction=cards % 2 / 2
    )
    start_rollout(platform, 1, 2)
    register_versions(platform, ("fraud", "60d"), ("fraud", "60d"))
    early = compare_outcomes(platform, "fraud")
    assert (early["new"], early["pending"]["count"], early["notes"]) == (0, 300, [])
    status = tondo("rollout", "status", "fraud").out
    assert "Warning: the label takes 60d" in status
    assert "300, the first until 2013-03-02" in status
    with TestClient(build_app(without_access_control(platform)), "http://localhost") as browser:
        page = browser.get(f"{CONSOLE_PATH}/deployments/fraud").text
    assert "Outcomes are pending for 300 predictions" in page
    assert "the label takes 60d" in page
    result = tondo("rollout", "check", "fraud", "-o", "json").data
    assert (result["new"], bool(result["worse"])) == (300, card_count == 600)
    assert ("6 independent outcomes" in result["lacks"]) == (card_count == 12)


def test_stages_are_planned_and_checked_by_the_labels_delay(tondo: Any, shop: Path) -> None:
    """Short stages get a warning. A stage of 61 days is checked repeatedly on its last day."""
    platform = open_shop(tondo, shop, 0, returning_payments([1], 70))
    start_rollout(platform, 1, 2)
    for rollout, has_warning in (("every: 60d", True), ("every: 61d", False)):
        text = DEPLOYMENT.replace("spec: {", f"spec: {{rollout: {{shadow: 0s, {rollout}}}, ")
        (shop / "deployment.yaml").write_text(text)
        plan = tondo("plan", shop)
        assert ("without a comparison of outcomes" in plan.out + plan.err) == has_warning
    assert tondo("apply", shop, "--yes").code == 0
    clock, checks = ManualClock(START), []
    with platform.catalog() as catalog:
        scheduler = RolloutCheckScheduler(catalog, clock, lambda _: True)
        for _ in range(61 * 24):
            checks.append(scheduler())
            clock.advance(HOUR)
    assert (sum(checks[:-24]), sum(checks[-24:])) == (9, 8)


def test_an_experiment_measures_the_label_of_each_units_first_prediction(
    tondo: Any, shop: Path
) -> None:
    """Half of the control churns, and none of the other arm. Later requests change nothing."""
    write_experiment(shop, "metrics: [{name: label, better: lower}, {name: brier}]")
    cards = np.arange(1_000)
    platform = open_shop(tondo, shop, 200, returning_payments(cards[cards % 4 > 0], 120))
    at = START + DAY * np.r_[np.where(cards < 800, 0, 90), np.full(400, 50)]
    cards = np.r_[cards, cards[:400]]
    arms = np.where(cards % 2, "deeper-trees.deeper", "deeper-trees.control")
    store_log(platform, cards, at, arm=arms, version=1 + cards % 2, prediction=np.full(1_400, 0.1))
    start_experiment(platform)
    command = "experiment", "report", "deeper-trees"
    report = tondo(*command, "-o", "json").data
    label, brier = report["metrics"]
    assert (label["units"], label["control"], label["difference"]) == ([400, 400], 0.5, -0.5)
    assert (label["verdict"], brier["control"]) == ("better", pytest.approx(0.41))
    assert report["pending"]["label"]["count"] == 200
    assert report["pending"]["brier"]["last"] == format_time(START + 151 * DAY)
    early = tondo(*command, "--until", format_time(START + 59 * DAY), "--html", shop / "page.html")
    assert "have 0 and 0 units" in early.out
    assert "PENDING UNITS" in early.out
    assert "2013-03-02 00:00" in (shop / "page.html").read_text()
    register_versions(platform, ("fraud", "30d"))
    assert "metric brier cannot be computed for version 1" in tondo(*command).err


def test_experiments_that_conflict_with_the_label_are_refused(tondo: Any, shop: Path) -> None:
    """Each is refused by the plan."""
    for fields, message in {
        "metrics: [{name: label}]": "needs better",
        "metrics: [{name: label, better: lower, within: 1d}]": "label takes 60d",
        "metrics: [{name: label, better: lower}], shadow: true": "shadow cannot",
        "adapt: 7d": "metric quality takes 61d",
    }.items():
        write_experiment(shop, fields)
        assert message in tondo("plan", shop).err


def test_a_monitor_compares_the_rows_that_matured_in_its_window(tondo: Any, shop: Path) -> None:
    """Its window is shorter than the label's. Drift triggers the rule only while data is fresh."""
    write_resource(shop, "Monitor", "drift", "family: shop.fraud, window: 14d, freshness: 2d")
    write_resource(shop, "Rule", "retrain", "given: drift, then: retrain")
    random = np.random.default_rng(0)
    at, cards = START + random.integers(0, 400 * DAY, 2_000), random.integers(0, 200, 2_000)
    amounts = random.random(2_000) + 9 * (at > START + 280 * DAY)
    platform = open_shop(tondo, shop, 400, payment_rows(cards, at, amount=amounts))
    training = tondo("train", FAMILY, "--local")
    assert training.code == 0, training.err
    tondo("models", "promote", f"{FAMILY}:1", "--force", "--reason", "test")
    fresh, stalled = (
        tondo(
            "monitor", "check", "drift", "--until", format_time(START + day * DAY), "-o", "json"
        ).data
        for day in (400, 420)
    )
    mondays = START + DAY * np.array([328, 335])
    assert fresh["rows"] == sum(len(set(cards[at < monday])) for monday in mondays)
    assert "spending__amount" in fresh["drifted"]
    assert "60d later" in fresh["text"]
    assert fresh["rules"]["retrain"]["decision"].lower() == "retrain"
    assert (stalled["rows"], stalled["freshness"][0]["stale"]) == (0, True)
    assert stalled["rules"]["retrain"]["decision"].lower() != "retrain"
    store_log(platform, cards, at)
    (version,) = tondo("monitor", "quality", FAMILY, "-o", "json").data["versions"]
    assert version["labelled"] == (at + 60 * DAY <= at.max()).sum()
    assert "remark" not in version
