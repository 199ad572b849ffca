"""Waiting for the MLflow server ends, whatever Serve reports."""

from __future__ import annotations

import pytest

from tondo.app.api.tracking.on_ray import wait_until_running


def test_waiting_ends_with_a_start_a_failure_or_the_timeout() -> None:
    """A server that finds no room in the cluster stays in the state DEPLOYING."""
    wait_until_running(iter([{}, {"status": "RUNNING"}]).__next__, 60)
    with pytest.raises(RuntimeError, match="did not start within 0 s"):
        wait_until_running(lambda: {"status": "DEPLOYING"}, 0)
    failed = {"status": "DEPLOY_FAILED", "deployments": {"Tracking": {"message": "no mlflow"}}}
    with pytest.raises(RuntimeError, match="no mlflow"):
        wait_until_running(lambda: failed, 60)
