"""The example with baskets, typed as in its README, serves with no mismatch."""

import json
import re
import shlex
import shutil
from pathlib import Path

import pytest

from examples.baskets.prepare import OFFERED, USER_AGENTS
from tests.support.app.installation import installed, wait_until

pytestmark = [pytest.mark.thorough, pytest.mark.cluster, pytest.mark.timeout(1_200)]
PATIENT = {"X-Request-Timeout-Seconds": "10"}
EXAMPLE = Path(__file__).parents[2] / "examples" / "baskets"


def test_order_lines_become_served_features(tmp_path):
    project = shutil.copytree(EXAMPLE, tmp_path / "examples" / "baskets")
    commands = re.search(r"```console\n(.*?)```", (project / "README.md").read_text(), re.S)[1]
    with installed(tmp_path) as platform:
        platform.tondo("up")
        for program, *arguments in map(shlex.split, commands.splitlines()):
            if program == "tondo":
                platform.tondo(*arguments)
            else:
                platform.run(platform.python, *arguments).check_returncode()

        products = [product for each in OFFERED.values() for product in each]
        with platform.client() as client:
            for number in range(200):
                request = {"product": products[number % 8], "user_agent": USER_AGENTS[number % 3]}
                body = {
                    "entities": {"customer_id": f"c{number}"},
                    "request": request,
                }
                answer = client.post("/v1/models/offers/predict", json=body, headers=PATIENT)
                assert answer.status_code == 200, answer.text
                assert answer.json()["degradation"]["level"] == 0

        def complete_check():
            command = "-m", "tondo", "features", "check", "acceptance", "-o", "json"
            report = json.loads(platform.run(platform.python, *command).stdout or "{}")
            return report.get("rows") == 201 and report

        report = wait_until(complete_check, 300, "all predictions are logged")
        assert report["mismatches"] == 0
        assert report["values"] >= 200 * 4

        definitions = project / "definitions.py"
        definitions.write_text(
            definitions.read_text()
            .replace("max(added_at) + INTERVAL 30 MINUTE", "min(added_at)")
            .replace("lake.baskets", "lake.early_baskets")
        )
        platform.tondo("apply", str(project), "--yes")
        assert "total" in platform.tondo("features", "derive", "baskets", exits=1)
