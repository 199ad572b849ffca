"""The record of the optional services that `tondo up` starts again."""

from __future__ import annotations

from tondo.app.api.services import resume_services
from tondo.app.platform.compose import open_platform
from tondo.app.platform.services import GATEWAY, MLFLOW, set_started, started_services
from tondo.genai_gateway.on_ray import APP


def test_a_service_can_be_stopped_while_the_platform_is_down(tondo):
    """Otherwise the only way to be rid of a broken one would be to start it."""
    home = open_platform().home
    set_started(home, GATEWAY, True)
    set_started(home, MLFLOW, True)
    assert tondo("llm", "stop").code == 0
    assert started_services(home) == [MLFLOW]
    assert tondo("mlflow", "stop").code == 0
    assert resume_services(open_platform()) == []


def test_a_damaged_record_is_reported_and_does_not_stop_the_platform(tondo):
    platform = open_platform()
    set_started(platform.home, GATEWAY, True)
    platform.home.services.write_text("{")
    (line,) = resume_services(platform)
    assert "services.json is damaged" in line


def test_the_gateway_is_looked_for_under_its_real_name():
    assert GATEWAY.application == APP
