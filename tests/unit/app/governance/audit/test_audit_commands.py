"""Commands of the platform's own machine are in the audit log also when they fail early."""

from __future__ import annotations

from pathlib import Path

import pytest

import tondo as python_api
from tests.conftest import Tondo
from tondo.app.cluster.backup.service.restoring import backup_locations
from tondo.app.errors import BadInput
from tondo.app.governance.audit.service.log import list_changes
from tondo.app.installation.compose import Platform, open_platform
from tondo.app.installation.current_user import whoami


@pytest.fixture
def platform() -> Platform:
    """An installation that is down."""
    platform = open_platform()
    platform.keys().create("somebody")
    return platform


def entries(platform: Platform, of: str = "Platform") -> list[tuple[str, str]]:
    return [(row["action"], row["outcome"]) for row in list_changes(platform, of, whoami())]


@pytest.mark.parametrize(
    ("command", "action"),
    [
        ("restore nowhere", "restore"),
        ("transfer servers", "transfer"),
        ("restart", "restart"),
        ("mlflow start", "start"),
        ("mlflow stop", "stop"),
        ("llm stop", "stop"),
    ],
)
def test_a_failure_is_one_entry(
    platform: Platform, tondo: Tondo, command: str, action: str
) -> None:
    """The place of a failed restore is not taken for a backup."""
    assert tondo(*command.split()).code != 0
    assert entries(platform) == [(f"{action} failed", "failed")]
    assert backup_locations(platform) == []


def test_the_gateways_configuration(platform: Platform, tondo: Tondo) -> None:
    """Writing it is recorded once, and so is a start that it prevents."""
    config = Path(tondo("llm", "init").out.split()[-1])
    tondo("llm", "init")
    config.write_text("unknown: 1")
    assert tondo("llm", "start").code != 0
    assert entries(platform) == [("init", "done"), ("start failed", "failed")]


def test_an_invalid_call_from_python(platform: Platform) -> None:
    """As over HTTP."""
    with pytest.raises(BadInput):
        python_api.open().create_llm_key("ci", days=-1)
    assert entries(platform, "LlmKey") == [("create llm key failed", "failed")]


def test_a_failed_restore_leaves_an_empty_home_empty(tondo_home: Path, tondo: Tondo) -> None:
    """The next restore would otherwise put it aside as the former home."""
    tondo_home.mkdir(exist_ok=True)
    assert tondo("restore", "nowhere").code == 1
    assert not any(tondo_home.iterdir())
