"""On a running platform, a broken function shows in the status, the alerts and the logs."""

import pytest

from tests.support.app.installation import assert_eventually, installed, wait_until
from tests.support.findings.texts import finding_texts
from tests.unit.conftest import PROJECT

pytestmark = [pytest.mark.thorough, pytest.mark.cluster, pytest.mark.timeout(900)]

DEFINITIONS = """
import os

import tondo.features as f

def load():
    if os.path.exists(BROKEN):
        raise RuntimeError("no model")

@f.function(load=load)
def double(model, n: int) -> int:
    if n == -77:
        raise ValueError("unlucky")
    return 2 * n

user = f.Entity("user", key="k")
taps = f.Source("taps", table="lake.taps", stream="taps", event_time="at",
                schema={"k": str, "n": int, "at": "time"})
doubled = f.FeatureView("doubled", entity=user, source=taps,
                        features={"n": f.sum(double(f.col("n")))})
"""
AT = "2020-01-01T00:00:00Z"


def test_an_outage_is_reported_and_the_view_catches_up(tmp_path):
    project, broken = tmp_path / "shop", tmp_path / "broken"
    project.mkdir()
    (project / "project.yaml").write_text(PROJECT)
    (project / "definitions.py").write_text(DEFINITIONS.replace("BROKEN", repr(str(broken))))
    (tmp_path / "old.csv").write_text(f"k,n,at\na,1,{AT}\n")
    (tmp_path / "new.csv").write_text(f"k,n,at\na,10,{AT}\nb,-77,{AT}\n")
    with installed(tmp_path, TONDO_SERVING_REPLICAS="1", TONDO_HTTP_API="on") as platform:
        platform.tondo("apply", str(project), "--yes")
        platform.tondo("features", "ingest", "taps", "old.csv")
        platform.tondo("up")
        wait_until(lambda: platform.pids("StreamWorker"), 180, "the worker is running")
        platform.tondo("features", "materialize", "doubled")

        broken.touch()
        result = platform.data("features", "ingest", "taps", "new.csv", "--stream")
        assert result["rows"] == 2
        assert "is behind its stream" in str(finding_texts(result))
        api = platform.api
        assert_eventually(lambda: "no model" in str([*api.alerts()]), 180, "the alert")
        assert "is held back" in str([*api.status()])

        broken.unlink()
        assert_eventually(
            lambda: api.get("doubled:n", {"k": "a"})["values"] == {"doubled__n": 22}, 180, "the sum"
        )
        assert "raise ValueError" in platform.tondo("logs", "--request", "taps/0/1")
