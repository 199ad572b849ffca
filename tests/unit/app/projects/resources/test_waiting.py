"""Waiting until something is gone."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from tondo.app.errors import NotFound, Unavailable
from tondo.app.installation.compose import open_platform
from tondo.app.monitoring.diagnostics.service.status import _draining_rows
from tondo.app.projects.resources.service.waiting import wait_until_deleted
from tondo.serving.arms.split import CURRENT_ARM
from tondo.serving.models.desired import DesiredModel, DesiredState, save_state

FRAUD = {"kind": "Deployment", "metadata": {"name": "fraud"}, "spec": {"family": "f", "model": ""}}


class Goes:
    """A deployment that is deleted after a look, and whose model answers a little longer."""

    def __init__(self, rows: int) -> None:
        self.looks, self.rows = 1, rows

    def look(self) -> Any:
        """The deployment, once."""
        self.looks -= 1
        if self.looks < 0:
            raise NotFound("Deployment 'fraud' not found")
        return FRAUD

    def status(self) -> list[dict[str, str]]:
        """What runs."""
        self.rows -= 1
        return [{"process": "model f" if self.rows >= 0 else "ray"}]


@pytest.mark.thorough
def test_a_deployment_is_deleted_when_its_model_no_longer_answers() -> None:
    """Whoever removes a model for a reason must know when it is really gone."""
    goes = Goes(rows=2)
    wait_until_deleted(goes.look, goes.status, 60)
    assert goes.rows == -1
    with pytest.raises(Unavailable, match="f is still serving"):
        wait_until_deleted((late := Goes(rows=9)).look, late.status, 0.6)
    with pytest.raises(Unavailable, match="Deployment/fraud still exists"):
        wait_until_deleted(lambda: FRAUD, list, 0)


@pytest.mark.sampled
@pytest.mark.parametrize("rows", [1, 2])
def test_whoever_waits_after_the_deletion_waits_too(rows: int) -> None:
    """That is the usual order, and the deployment can no longer say which model it had."""
    goes = Goes(rows)
    goes.looks = 0
    wait_until_deleted(goes.look, goes.status, 60)
    assert goes.rows == -1


def test_a_deleted_model_that_answers_is_in_the_status(tondo: Any, applied: Path) -> None:
    """It is told apart from those that are deployed, and from their other versions."""
    platform = open_platform()
    names = ("shop.fraud", "shop.fraud@canary", "old", "old@shadow")
    arms = [name.partition("@")[2] or CURRENT_ARM for name in names]
    models = tuple(
        DesiredModel(name, 3, "/nowhere", "0" * 64, arm)
        for name, arm in zip(names, arms, strict=True)
    )
    save_state(platform.home.serving_state, DesiredState(models, generation=1))

    def gone() -> list[str]:
        with platform.catalog() as catalog:
            return [row.process for row in _draining_rows(platform.home, catalog.list())]

    assert gone() == ["model old"]
    assert tondo("wait", "Deployment/fraud", "--for", "Deleted", "--timeout", "0").code == 1
    assert tondo("delete", "Deployment/fraud", "--yes").code == 0
    assert gone() == ["model shop.fraud", "model old"]
    assert tondo("wait", "Deployment/fraud", "--for", "Deleted").code == 0
