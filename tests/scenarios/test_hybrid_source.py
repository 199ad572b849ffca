"""A running platform serves an external table together with its stream."""

import pytest

from tests.support.app.installation import assert_eventually, wait_until
from tests.support.features.changing_tables import ChangingDelta
from tests.support.features.hybrid_world import SCHEMA, START, event, rows
from tondo.app.times import format_time
from tondo.features.durations import DAY

pytestmark = [pytest.mark.thorough, pytest.mark.timeout(900)]
PROJECT = "apiVersion: tondo/v1\nkind: Project\nmetadata: {name: tolls}\n"
SCHEDULE = """
apiVersion: tondo/v1
kind: Schedule
metadata: {name: tolls}
spec: {view: tolls_paid, new_data: true, cool_down: 1s}
"""
DEFINITIONS = """
from tondo import features as f

tolls = f.Source("tolls", at=f.Delta("PATH"), stream="tolls", event_time="t", boundary="until",
                 event_id="id", schema={"id": str, "k": str, "x": int, "t": "time"})
paid = f.FeatureView("tolls_paid", entity=f.Entity("truck", key="k"), source=tolls,
                     features={"total": f.sum(f.col("x"))})
service = f.FeatureService("toll_totals", [paid])
"""


def test_the_table_replaces_the_streamed_events_before_its_boundary(platform, tmp_path):
    table, project = ChangingDelta(tmp_path / "delta", SCHEMA), tmp_path / "tolls"
    table.append(rows([event(START - DAY)], START))
    project.mkdir()
    (project / "project.yaml").write_text(PROJECT)
    (project / "definitions.py").write_text(DEFINITIONS.replace("PATH", str(table.at)))

    def send(*events):
        body = {"events": [each | {"t": format_time(each["t"])} for each in events]}
        with platform.client() as client:
            return client.post("/v1/sources/tolls/events", json=body, timeout=60).is_success

    def total():
        (value,) = platform.data("features", "get", "toll_totals", "--key", "k=a")[
            "values"
        ].values()
        return value

    platform.tondo("apply", str(project), "--yes")
    resources = ["FeatureService/toll_totals", "FeatureView/tolls_paid", "Source/tolls"]
    try:
        wrong, late = event(START, x=10), event(START, x=100)
        wait_until(lambda: send(wrong), 180, "events are accepted")
        platform.tondo("features", "materialize", "tolls_paid")
        assert_eventually(lambda: total() == 11, 60, "the table and the stream count")

        table.append(rows([wrong | {"x": 20}, late], START + DAY))
        assert platform.data("features", "materialize", "tolls_paid")["updatedKeys"] == 1
        assert send(late, event(START, x=5), event(START + DAY, x=1_000))
        assert_eventually(lambda: total() == 1_121, 60, "only the new day's event is added")

        (project / "schedule.yaml").write_text(SCHEDULE)
        platform.tondo("apply", str(project), "--yes")
        resources.insert(0, "Schedule/tolls")
        for day, expected in ((1, 2_121), (2, 4_121)):  # the first may be the schedule's first run
            table.append(rows([event(START + day * DAY, x=2_000)], START + (day + 1) * DAY))
            wait_until(lambda n=expected: total() == n, 300, "the schedule notices the commit")
    finally:  # other scenarios count the platform's workers
        for name in resources:
            platform.tondo("delete", name, "--yes")
