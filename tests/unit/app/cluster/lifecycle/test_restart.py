"""A restart that cannot be says what to do instead."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.app.edges import up
from tondo.app.installation.cluster import Cluster


def test_only_a_running_platform_is_restarted(tondo: Any) -> None:
    """Otherwise nothing is started either."""
    ran = tondo("restart")
    assert (ran.code, "tondo up" in ran.err) == (1, True)


def test_another_version_of_ray_needs_a_pause(tondo: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    """Ray says so when it is asked to connect, before anything is stopped."""

    def connect(cluster: Cluster, log_to_driver: bool) -> Any:
        raise RuntimeError("Version mismatch: The cluster was started with:\n    Ray: 2.60.0")

    monkeypatch.setattr("tondo.app.installation.cluster._connect", connect)
    up()
    ran = tondo("restart")
    assert (ran.code, "tondo down, then tondo up" in ran.err) == (1, True)
