"""The GenAI Gateway and the MLflow server run whenever the platform does, until stopped."""

from __future__ import annotations

from contextlib import suppress

import psutil
import pytest

from tests.support.app.installation import installed, wait_until

pytestmark = [pytest.mark.thorough, pytest.mark.cluster, pytest.mark.timeout(900)]
CHAT = {"model": "echo", "messages": [{"role": "user", "content": "hi"}]}


def test_services_come_back_after_a_crash(tmp_path):
    """A gateway that cannot start must not take the platform or MLflow with it."""
    with installed(tmp_path, TONDO_HTTP_API="on") as platform:

        def statuses():
            with platform.client() as client:
                chat = client.post("/llm/v1/chat/completions", json=CHAT)
                search = "/mlflow/api/2.0/mlflow/experiments/search"
                experiments = client.post(search, json={"max_results": 1})
            return chat.status_code, experiments.status_code

        platform.tondo("up")
        with platform.client() as client:
            assert "/api" in client.get("/-/routes").json(), "up must wait for the control API"
        assert (
            platform.ray("api/serve/applications/")["applications"]["tondo-api"]["status"]
            == "RUNNING"
        )
        for service in ("llm", "mlflow"):
            platform.tondo(service, "start")
        wait_until(lambda: statuses() == (200, 200), 30, "both services answer")

        for process in platform.processes():  # some are still dying when `up` runs
            with suppress(psutil.NoSuchProcess):
                process.kill()
        config = platform.home / "llm" / "gateway.yaml"
        valid = config.read_text()
        config.write_text("models: [")
        printed = platform.tondo("up")
        assert "warning: the GenAI Gateway is down" in printed
        assert "started the MLflow server" in printed
        wait_until(lambda: statuses() == (404, 200), 30, "MLflow answers")
        running = {row["process"]: row["running"] for row in platform.data("status")}
        assert (running["GenAI Gateway"], running["MLflow server"]) == ("down", "up")

        config.write_text(valid)
        platform.tondo("mlflow", "stop")
        assert platform.tondo("up").splitlines()[1:] == ["started the GenAI Gateway"]
        wait_until(lambda: statuses() == (200, 404), 30, "only the gateway answers")
        assert "warning" not in platform.tondo("down")
