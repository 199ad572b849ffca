"""A running stream follows corrections of its table and of its source."""

import pytest

from tests.support.app.installation import installed, wait_until
from tests.support.findings.texts import finding_texts
from tests.unit.conftest import PROJECT
from tondo.features.offline.iceberg import IcebergLake

pytestmark = [pytest.mark.thorough, pytest.mark.cluster, pytest.mark.timeout(900)]

DEFINITIONS = """
from tondo.features import Source

lines = Source("lines", table="lake.lines", stream="lines", event_time="at", event_id={event_id},
               schema={{"id": str, "x": int, "at": "time"}})
"""


def test_replacements_and_new_event_ids_reach_the_stream(tmp_path):
    project = tmp_path / "shop"
    project.mkdir()
    (project / "project.yaml").write_text(PROJECT)
    (tmp_path / "fix.csv").write_text("id,x,at\nfixed,10,2020-01-01T00:00:00Z\n")
    variables = {
        "TONDO_SERVING_REPLICAS": "1",
        "TONDO_HTTP_API": "off",
        "TONDO_STREAM_LAND_S": "3600",
    }
    with installed(tmp_path, **variables) as platform:

        def apply(event_id):
            (project / "definitions.py").write_text(DEFINITIONS.format(event_id=repr(event_id)))
            platform.tondo("apply", str(project), "--yes")

        def send(event_id, x, day):
            event = {"id": event_id, "x": x, "at": f"2020-01-0{day}T00:00:00Z"}
            with platform.client() as client:
                return client.post("/v1/sources/lines/events", json=event, timeout=60).is_success

        def replace_first_day():
            return platform.data(
                "features", "ingest", "lines", "fix.csv", "--replace", "2020-01-01"
            )

        def stored():
            return sorted(IcebergLake(platform.home / "lake").scan("lake.lines")["x"].to_pylist())

        apply("id")
        platform.tondo("up")
        wait_until(lambda: platform.pids("StreamWorker"), 180, "the worker is running")
        wait_until(lambda: send("wrong", 1, day=1), 180, "events are accepted")
        result = replace_first_day()
        assert result["replaced"] == 1
        assert any("remembers the ids" in remark for remark in finding_texts(result))

        assert send("order", 20, day=2)
        apply(["id", "x"])
        wait_until(lambda: stored() == [10, 20], 60, "the worker commits its events and reloads")
        assert send("order", 30, day=2)
        replace_first_day()
        assert stored() == [10, 20, 30]
