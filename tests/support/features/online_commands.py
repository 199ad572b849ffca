"""The online commands over a server that the settings name: materialize, get, the doctor."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from tests.support.app.online_jobs import EVENTS, HISTORY, NOON, ROW, SOURCE, VIEW, nothing, plan
from tondo.app.data.features.service.online import materialize, read_online_features
from tondo.app.installation.compose import Platform
from tondo.app.installation.settings import load_settings
from tondo.app.monitoring.diagnostics.service.doctor import run_doctor_checks
from tondo.features.batch.view_test import events_table
from tondo.features.offline.lake import source_table_spec
from tondo.features.testing import ManualClock


def installation(home: Path, **variables: str) -> Platform:
    """An installation at noon, with events in its lake and settings by TONDO_ONLINE_* variables."""
    environ = {f"TONDO_ONLINE_{name.upper()}": value for name, value in variables.items()}
    made = Platform(load_settings(None, {"TONDO_HOME": str(home), **environ}), ManualClock(NOON))
    lake = made.lake()
    lake.create(source_table_spec(SOURCE))
    lake.append("lake.src", events_table(SOURCE, EVENTS))
    return made


def bring_and_get(platform: Platform) -> None:
    """Brings a view online and reads it; nothing of it is in a file of the home."""
    assert materialize(platform, VIEW, NOON, nothing)["keys"] == 2
    found: dict[str, Any] = read_online_features(platform, plan(), [ROW], None, False)[0]
    assert {name: found["values"][f"spent__{name}"] for name in HISTORY} == HISTORY
    assert not platform.home.online.exists()


def states(platform: Platform) -> set[str]:
    """The states of the values of the same row."""
    found = read_online_features(platform, plan(), [ROW], None, False)[0]["states"]
    return {state for name, state in found.items() if name.startswith("spent__")}


def online_finding(platform: Platform) -> tuple[str, str]:
    """What the doctor says about the online store."""
    (found,) = (
        each
        for each in run_doctor_checks(platform)
        if each.check.replace("_", " ") == "online store"
    )
    return found.state, found.found
