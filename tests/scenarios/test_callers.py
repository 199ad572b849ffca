"""On a running platform, reads, predictions and jobs keep the name of whoever started them."""

import getpass
import json
import sys

import pytest

from tests.support.app.daemons import as_daemon
from tests.support.app.installation import Installation, wait_until
from tests.support.app.shop import FAMILY, PROJECT, SERVICE

pytestmark = [pytest.mark.thorough, pytest.mark.timeout(600)]


def test_lookups_and_predictions_record_their_caller(platform, bodies):
    key = platform.api.create_key("reader", only=[f"features/{SERVICE}"])
    with platform.client(key) as client:
        for body in bodies[:5]:
            headers = {"x-request-timeout-seconds": "30"}
            client.post(f"/v1/features/{SERVICE}", json=body, headers=headers).raise_for_status()

    def lookups():
        return sum(row["count"] for row in platform.api.audit_reads("FeatureService", "key:reader"))

    wait_until(lambda: lookups() == 5, 60, "the lookups are recorded")
    request = platform.data("predict", FAMILY, "--json", json.dumps(bodies[0]))["request_id"]

    def callers():
        return [
            row["about"]["caller"] for row in platform.api.logs(request) if "caller" in row["about"]
        ]

    wait_until(callers, 120, "the prediction is in the lake")
    assert callers() == [getpass.getuser()]


def test_no_daemon_of_a_job_or_its_tasks_acts_as_the_operator(platform, tmp_path):
    key = platform.api.create_key("starter", role="owner", projects=[PROJECT])
    daemon = as_daemon(f"TONDO_HOME={platform.home} {sys.executable} -m tondo keys list")
    (script := tmp_path / "job.py").write_text(
        "import ray, subprocess\n"
        f"def start(): return subprocess.getoutput({daemon!r})\n"
        "print(start(), ray.get(ray.remote(num_cpus=0)(start).remote()))"
    )
    headers = json.dumps({"Authorization": f"Bearer {key}"})
    address = {"RAY_API_SERVER_ADDRESS": platform.http, "RAY_JOB_HEADERS": headers}
    client = Installation({**platform.environment, **address}, tmp_path)
    job = client.run("ray", "job", "submit", "--", sys.executable, str(script))
    assert job.stdout.count("lost the job's identity") == 2, job.stdout + job.stderr
    assert "starter" in platform.run("sh", "-c", daemon).stdout  # a person's own, as from cron
