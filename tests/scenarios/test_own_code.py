"""A model with code of its own, served beside others."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

import joblib
import pandas as pd
import pytest
from sklearn.compose import make_column_transformer
from sklearn.linear_model import LogisticRegression
from sklearn.pipeline import make_pipeline
from sklearn.preprocessing import StandardScaler

from tests.support.app.installation import Installation, wait_until
from tests.support.app.shop import TODAY, Body
from tests.support.app.traffic import Traffic
from tondo.app.projects.starter.service.templates import create_project

pytestmark = [pytest.mark.thorough, pytest.mark.timeout(600)]
RULE = """
import os
import time


class Rule:
    def predict(self, rows):
        amount = rows["basket__amount"].iloc[0]
        if amount == -1:
            raise ValueError("an unlucky amount")
        if amount == -2:
            os._exit(3)
        if amount == -3:
            time.sleep(60)
        return 0.1 + 0.5 * (rows["basket__amount"] > 40)
"""
TRAIN = "train=lambda context, dataset: custom_model(Rule, dataset, time_limit=5_000_000),"


def test_failing_code_harms_no_other_model(
    platform: Installation, bodies: Sequence[Body], tmp_path: Path
) -> None:
    """It raises errors, ends its process and hangs; afterwards it answers again."""
    create_project(tmp_path / "coded", "classification", TODAY)
    team = Installation(platform.environment, tmp_path / "coded", platform.python)
    own = team.folder / "models" / "returns"
    (own / "rule.py").write_text(RULE)
    text = (own / "model.py").read_text().replace("TimeSplit\n", "TimeSplit, custom_model\n", 1)
    text = text.replace("\nSTART", "\nfrom rule import Rule\n\nSTART", 1).replace("0.6", "0.1")
    (own / "model.py").write_text(text.replace('framework="xgboost",', TRAIN))
    team.tondo("deploy")
    served = team.api.resource("Deployment", "returns")["spec"]
    path = f"/v1/models/{served['model'] or served['family']}/predict"
    with Traffic(platform, bodies) as others, platform.client() as client:

        def ask(amount: float) -> int:
            row = {"entities": {"customer_id": "c1"}, "request": {"amount": amount, "items": 1}}
            return client.post(path, json=row).status_code

        for amount in (-1, -2, -3):  # no order of the template has these
            wait_until(lambda: ask(50) == 200, 30, "it answers")
            assert ask(amount) >= 500
        wait_until(lambda: ask(50) == 200, 30, "it answers again")
    assert others.failures == {}

    def is_reported() -> bool:
        return "its code failed" in str(team.api.resource("Deployment", "returns")["status"])

    wait_until(is_reported, 60, "the status has the reason")
    assert "its code failed" in team.tondo("why", "Deployment/returns")
    assert team.api.model("coded.returns")["code"]["class"] == "rule:Rule"
    check_fallback_alert(team, path)


def check_fallback_alert(team: Installation, path: str) -> None:
    """Behind a fallback, the failing model answers every request, and raises an alert."""
    deployment = team.api.resource("Deployment", "returns")

    def apply(**changes: object) -> None:
        metadata = {name: deployment["metadata"][name] for name in ("name", "project")}
        resource = {"apiVersion": "tondo/v1", "kind": "Deployment", "metadata": metadata}
        resource["spec"] = {**deployment["spec"], **changes}
        team.api._transport.connection.ask(
            "POST", "/apply", {"resources": [resource], "reason": "a test"}
        )

    def is_open() -> bool:
        return any(a["kind"] == "fallback" and a["ended"] is None for a in team.api.alerts())

    apply(fallback={"constant": 0.5})
    row = {"entities": {"customer_id": "c1"}, "request": {"amount": -1, "items": 1}}
    with team.client() as client:
        wait_until(lambda: client.post(path, json=row).status_code == 200, 30, "the fallback")

        def has_alert() -> bool:
            assert client.post(path, json=row).json()["predictions"] == [0.5]
            return is_open()

        wait_until(has_alert, 120, "the fallback has an alert")
    apply()
    wait_until(lambda: not is_open(), 120, "the alert ends with the fallback")


def test_a_fitted_pipeline_is_imported(platform: Installation, tmp_path: Path) -> None:
    """By the names of its columns, and served without its library."""
    create_project(tmp_path / "given", "classification", TODAY)
    team = Installation(platform.environment, tmp_path / "given", platform.python)
    team.tondo("deploy")
    orders = pd.read_csv(team.folder / "data/orders.csv").dropna()
    columns = make_column_transformer((StandardScaler(), ["amount", "items"]))
    pipeline = make_pipeline(columns, LogisticRegression())
    joblib.dump(pipeline.fit(orders, orders.returned.astype(str) == "True"), tmp_path / "own.pkl")
    team.tondo("models", "import", "given.returns", str(tmp_path / "own.pkl"))
    assert team.api.model("given.returns:2")["framework"] == "onnx"
