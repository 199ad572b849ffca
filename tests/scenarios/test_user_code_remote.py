"""A team on another machine deploys a model whose function has a large file."""

from __future__ import annotations

import shutil
from contextlib import suppress
from pathlib import Path

import pytest

from tests.support.app.code_project import edit, write_project
from tests.support.app.installation import installed, wait_until
from tests.support.app.model_import import MODEL, payments
from tondo.app.errors import TondoError

pytestmark = [pytest.mark.thorough, pytest.mark.cluster, pytest.mark.timeout(900)]
REQUEST_VIEW = """
price = f.RequestView(
    "price", request={"amount": float}, features={"converted": convert(f.col("amount"))}
)
fraud = f.FeatureService("fraud", [price])
"""
DEPLOYMENT = """
apiVersion: tondo/v1
kind: Deployment
metadata: {name: fraud}
spec: {family: shop.fraud, version: 1}
"""


def test_a_model_is_served_and_retrained_without_its_project(tmp_path: Path) -> None:
    project, cache = write_project(tmp_path / "shop"), tmp_path / "server-cache"
    edit(project, 'fraud = f.FeatureService("fraud", [spending])', REQUEST_VIEW)
    (project / "models" / "fraud").mkdir(parents=True)
    (project / "models" / "fraud" / "model.py").write_text(f"import definitions\n{MODEL}")
    with (project / "rates" / "weights.bin").open("wb") as file:
        file.truncate(300_000_000)  # more than a project upload may have
    settings = {"TONDO_HTTP_API": "on", "TONDO_SERVING_REPLICAS": "1", "XDG_CACHE_HOME": str(cache)}
    with installed(tmp_path, **settings) as platform:
        platform.tondo("up")
        client = platform.api
        client.apply(project)
        client.ingest("payments", payments())
        client.train("shop.fraud", project=project)

        # With this rate, version 1 would take every amount for a small one.
        (project / "rates" / "rate.txt").write_text("0.001")
        (project / "deployment.yaml").write_text(DEPLOYMENT)
        shutil.rmtree(cache)
        client.apply(project)
        shutil.rmtree(project)

        def predict(amount: float) -> float | None:
            with suppress(TondoError):
                response = client.predict("shop.fraud", request={"amount": amount})
                return None if response["degradation"]["features"] else response["predictions"][0]
            return None

        small = wait_until(lambda: predict(4), 180, "a prediction for a small amount")
        large = wait_until(lambda: predict(16), 30, "a prediction for a large amount")
        assert small < 0.1 < 0.9 < large
        client.train("shop.fraud")  # from the applied code, as a schedule does
        assert len(client.models("shop.fraud")) == 2
