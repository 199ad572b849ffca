"""Dashboards and alerts speak of the metrics that there are, and an outage raises its alert."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
from configparser import ConfigParser
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.conftest import ROOT
from tondo.app.monitoring.diagnostics.service.dashboards import load_metric_descriptions

ROOMS = ("actors", "app", "features", "genai_gateway", "serving")
IN_CODE = re.compile(
    r'"(tondo_[a-z_]+_(?:total|ms|share|loaded|bytes|age_s|silence_s|lease_s|predictions))"'
)
STREAMS = {f"tondo_stream_{n}" for n in ("behind_seconds", "lag_seconds", "backlog_events")}
STREAMS |= {"tondo_stream_quarantined_events"}


def promtool(*arguments: object, folder: Path) -> str:
    """What Prometheus' own tool says; it must be content."""
    found = shutil.which("promtool")
    if found is None:
        assert "CI" not in os.environ, "promtool is missing: install prometheus"
        pytest.skip("promtool is not installed")
    done = subprocess.run(
        [found, *map(str, arguments)], cwd=folder, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.fixture
def written(tondo: Any, tmp_path: Path) -> Path:
    """The folder with all files."""
    assert tondo("metrics", "export", tmp_path / "monitoring").code == 0
    return tmp_path / "monitoring"


def test_the_table_has_every_metric_of_the_code() -> None:
    """And none that no line exports."""
    files = [path for room in ROOMS for path in (ROOT / room).rglob("*.py")]
    in_code = {name for path in files for name in IN_CODE.findall(path.read_text())}
    in_table = {name for metrics in load_metric_descriptions().values() for name in metrics}
    assert in_table == in_code | STREAMS


def test_prometheus_reads_what_is_written(written: Path) -> None:
    """The configuration with its alerts, and every query of the dashboard."""
    assert "rule files found" in promtool("check", "config", "prometheus.yaml", folder=written)
    dashboard = json.loads((written / "tondo-dashboard.json").read_text())
    panels = [panel for panel in dashboard["panels"] if panel["type"] != "row"]
    queries = [target["expr"] for panel in panels for target in panel["targets"]]
    assert len(panels) == sum(map(len, load_metric_descriptions().values()))
    rules = [
        {"record": f"q{number}", "expr": query.replace("$__rate_interval", "5m")}
        for number, query in enumerate(queries)
    ]
    group = {"groups": [{"name": "dashboard", "rules": rules}]}
    (written / "queries.yaml").write_text(yaml.safe_dump(group))
    promtool("check", "rules", "queries.yaml", folder=written)


def test_grafana_finds_prometheus_and_every_dashboard(written: Path) -> None:
    """By the files that it reads at its start, wherever that is; only this machine can see it."""
    settings = ConfigParser()
    settings.read(written / "grafana.ini")
    assert settings["server"] == {"http_addr": "127.0.0.1", "http_port": "3000"}
    provisioning = Path(settings["paths"]["provisioning"])
    (source,) = yaml.safe_load((provisioning / "datasources/tondo.yaml").read_text())["datasources"]
    assert (source["type"], source["url"]) == ("prometheus", "http://127.0.0.1:9090")
    found = yaml.safe_load((provisioning / "dashboards/tondo.yaml").read_text())["providers"]
    folders = {each["name"]: Path(each["options"]["path"]) for each in found}
    assert [path.name for path in folders["Tondo"].glob("*.json")] == ["tondo-dashboard.json"]
    assert folders["Ray"].parts[-3:] == ("metrics", "grafana", "dashboards")


def test_each_outage_raises_its_alert_and_no_other(tmp_path: Path) -> None:
    """Judged by Prometheus on series of outages; each alert leads to a part of a page."""
    rules = ROOT / "configs" / "monitoring" / "rules.yaml"
    shutil.copy(rules, tmp_path)
    shutil.copy(ROOT / "tests" / "outages.yaml", tmp_path)
    promtool("test", "rules", "outages.yaml", folder=tmp_path)
    for rule in yaml.safe_load(rules.read_text())["groups"][0]["rules"]:
        if "alert" in rule:
            page, _, part = rule["annotations"]["runbook"].partition("#")
            headings = re.findall(r"^## (.+)$", (ROOT / page).read_text(), re.MULTILINE)
            assert not part or part in [each.lower().replace(" ", "-") for each in headings]
