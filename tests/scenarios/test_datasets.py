"""A team's Ray job reads its own data as a dataset."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.scenarios.support import remote_team
from tests.support.app.installation import Installation
from tests.support.app.shop import PROJECT

pytestmark = [pytest.mark.thorough, pytest.mark.timeout(600)]
JOB = f"""
import tondo

store = tondo.open()
print("rows:", store.dataset("orders").count(), "of", store)
try:
    store.dataset("{PROJECT}/orders")
except Exception as error:
    print("other project:", type(error).__name__)
"""


def test_a_job_reads_with_its_submitters_roles(platform: Installation, tmp_path: Path) -> None:
    """An operator's script on the platform's machine may read both projects."""
    team = remote_team(platform, tmp_path, "fern")
    team.tondo("apply", ".", "--yes")
    team.tondo("features", "ingest", "orders", *map(str, team.folder.glob("data/orders*")))
    (rows,) = (table["rows"] for table in team.api.tables() if table["table"].endswith("orders"))
    headers = json.dumps({"Authorization": f"Bearer {team.environment['TONDO_API_KEY']}"})
    address = {"RAY_API_SERVER_ADDRESS": platform.http, "RAY_JOB_HEADERS": headers}
    (team.folder / "job.py").write_text(JOB)
    client = Installation({**team.environment, **address}, team.folder)
    job = client.run("ray", "job", "submit", "--working-dir", ".", "--", "python", "job.py")
    assert f"rows: {rows} of tondo.open() as key:fern" in job.stdout, job.stdout + job.stderr
    assert "other project: NotFound" in job.stdout
    script = Installation(platform.environment, team.folder).run("python", "job.py")
    assert f"rows: {rows} of" in script.stdout, script.stderr
    assert "other project" not in script.stdout
