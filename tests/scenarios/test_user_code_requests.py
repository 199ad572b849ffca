"""A request view's function on a running platform, beside another project's model."""

import pytest

from tests.support.app.installation import Installation, wait_until
from tests.support.app.shop import TODAY
from tests.support.app.traffic import Traffic
from tondo.app.projects.starter.service.templates import create_project

pytestmark = [pytest.mark.thorough, pytest.mark.timeout(600)]
FUNCTION = """
import os
import time


@f.function
def net(amount: float) -> float:
    if amount == -1:
        raise ValueError("an unlucky amount")
    if amount == -2:
        os._exit(3)
    if amount == -3:
        time.sleep(60)
    return amount / 1.25


basket = """


def test_a_failing_function_degrades_only_its_feature_and_can_be_traced(platform, bodies, tmp_path):
    create_project(tmp_path / "taxed", "classification", TODAY)
    team = Installation(platform.environment, tmp_path / "taxed", platform.python)
    definitions = team.folder / "definitions.py"
    text = definitions.read_text().replace("\nbasket = ", FUNCTION)
    definitions.write_text(
        text.replace('"amount": f.col("amount")', '"amount": net(f.col("amount"))')
    )
    team.tondo("deploy")
    spec = team.api.resource("Deployment", "returns")["spec"]
    path = f"/v1/models/{spec['model'] or spec['family']}/predict"
    with Traffic(platform, bodies) as others, platform.client() as client:

        def degraded_features(amount):
            row = {"entities": {"customer_id": "c1"}, "request": {"amount": amount, "items": 1}}
            headers = {"x-request-id": f"net{amount}", "x-request-timeout-seconds": "3"}
            response = client.post(path, json=row, headers=headers)
            assert response.status_code == 200, response.text
            return response.json()["degradation"]["features"]

        for amount in (-1, -2, -3):
            assert degraded_features(amount) == {"basket__amount": "missing"}
            assert degraded_features(50) == {}
    assert others.failures == {}
    assert "ValueError: an unlucky amount" in team.tondo("logs", "--request", "net-1")

    def is_reported():
        return "failed in" in str(team.api.resource("Deployment", "returns")["status"])

    wait_until(is_reported, 60, "the status has the reason")
    assert "function 'net' failed" in team.tondo("why", "Deployment/returns")
