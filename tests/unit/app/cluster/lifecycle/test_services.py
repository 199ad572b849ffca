"""The record of the optional services that `tondo up` starts again."""

from __future__ import annotations

import sys
from dataclasses import replace

from tondo.app.check_failures import Unknown
from tondo.app.cluster.lifecycle.service.optional_services import _resume_service, resume_services
from tondo.app.installation.cluster import Cluster
from tondo.app.installation.compose import open_platform
from tondo.app.installation.services import GATEWAY, MLFLOW, enabled_services, set_service_enabled
from tondo.app.monitoring.alerts.policy.outages import ComponentProblems, component_findings
from tondo.app.monitoring.alerts.service.service_health import ServiceCheck
from tondo.features.durations import MINUTE
from tondo.features.testing import ManualClock
from tondo.genai_gateway.on_ray import APP_NAME


def test_a_service_can_be_stopped_while_the_platform_is_down(tondo):
    """Otherwise the only way to be rid of a broken one would be to start it."""
    home = open_platform().home
    set_service_enabled(home, GATEWAY, True)
    set_service_enabled(home, MLFLOW, True)
    assert tondo("llm", "stop").code == 0
    assert enabled_services(home) == [MLFLOW]
    assert tondo("mlflow", "stop").code == 0
    assert resume_services(open_platform()) == []


def test_a_damaged_record_is_reported_and_does_not_stop_the_platform(tondo):
    """Predictions matter more than the optional services."""
    platform = open_platform()
    set_service_enabled(platform.home, GATEWAY, True)
    platform.home.services.write_text("{")
    (line,) = resume_services(platform)
    assert "services.json is damaged" in line


def test_a_service_that_cannot_be_imported_does_not_stop_the_platform(tondo, monkeypatch):
    """After an upgrade without its extra, `tondo up` must still serve predictions."""
    monkeypatch.setitem(sys.modules, "tondo.app.api.tracking.on_ray", None)
    line = _resume_service(open_platform(), Cluster("x", "", "", "", {}, 0, 0.0), MLFLOW)
    assert line.startswith("warning: the MLflow server is down: ModuleNotFoundError")
    assert line.endswith("run: tondo mlflow start")


def test_a_service_that_stays_down_raises_an_alert(tondo):
    """It may still be starting at first, and after a restart of the control actor."""
    platform = replace(open_platform(), clock=ManualClock())
    running = [MLFLOW]
    check = ServiceCheck(platform, lambda: running)
    assert check() == ""
    set_service_enabled(platform.home, GATEWAY, True)
    set_service_enabled(platform.home, MLFLOW, True)
    assert check() == Unknown()
    platform.clock.advance(2 * MINUTE)
    (alert,) = component_findings(ComponentProblems(services=check()))["service"]
    assert alert.text == "the GenAI Gateway is down"
    assert ServiceCheck(platform, lambda: running)() == Unknown()
    platform.home.run.mkdir(exist_ok=True)
    platform.home.handover.touch()
    assert check() == Unknown()
    platform.home.handover.unlink()
    running.append(GATEWAY)
    assert check() == ""


def test_the_gateway_is_looked_for_under_its_real_name():
    """The record cannot import the name without importing Ray."""
    assert GATEWAY.application == APP_NAME
