"""Environments for programs that would, by default, contact their makers or a cloud."""

from __future__ import annotations

import os
from collections.abc import Mapping
from pathlib import Path

from tondo.features.system.telemetry import NO_RAY_REPORTS_ENV, NO_TELEMETRY_ENV

OFFLINE_ENV = {
    **NO_TELEMETRY_ENV,
    **NO_RAY_REPORTS_ENV,
    "AWS_EC2_METADATA_DISABLED": "true",
    "DO_NOT_TRACK": "1",
}
"""Every test process has these, since tests import some libraries before Tondo does."""
os.environ.update(OFFLINE_ENV)


def offline_home(folder: Path) -> dict[str, str]:
    """Prepares a HOME for ``ray start`` or an earlier release, and returns the variables for it.

    Unlike today's Tondo, they query the clouds' metadata addresses unless this file exists.
    """
    (folder / "ray_bootstrap_config.yaml").write_text("{}\n")
    return {**OFFLINE_ENV, "HOME": str(folder)}


def with_library_defaults(environment: Mapping[str, str], home: Path) -> dict[str, str]:
    """An environment in which only Tondo keeps its libraries quiet. Use it under the guard only."""
    home.mkdir()
    # ONNX Runtime and MLflow also stay quiet when they detect CI or pytest.
    dropped = {*OFFLINE_ENV, "CI", "GITHUB_ACTIONS", "PYTEST_CURRENT_TEST", "XDG_CACHE_HOME"}
    kept = {name: value for name, value in environment.items() if name not in dropped}
    return {**kept, "HOME": str(home)}
