"""A view gets another meaning while a model that has learned the old one is in production."""

from __future__ import annotations

import shutil
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

import pytest

from tests.support.app.installation import Installation
from tests.support.app.shop import DEPLOYMENT, FAMILY, PROJECT, SERVICE, Body, replace_in

pytestmark = [pytest.mark.thorough, pytest.mark.timeout(600)]

VIEW = "buying"


@pytest.fixture
def changed(platform: Installation, tmp_path: Path) -> Iterator[Path]:
    """A copy of the project with one more feature in a view. The original is applied afterwards."""
    copy = shutil.copytree(platform.folder, tmp_path / PROJECT)
    added = '"orders_7d": f.count().over(f.days(7)), "orders_30d":'
    replace_in(copy / "definitions.py", '"orders_30d":', added)
    yield copy
    platform.tondo("apply", ".", "--yes")


def test_a_deployed_model_keeps_its_features(
    platform: Installation, served: int, changed: Path, bodies: Sequence[Body]
) -> None:
    """They are renewed beside the new ones, the answers are the same, and the check agrees."""
    before = [explained(platform, body) for body in bodies[:20]]
    old = platform.api.describe(VIEW)["fingerprint"]
    told = platform.tondo("plan", str(changed))
    assert "keeps using the old definition, which is updated until" in " ".join(told.split())
    platform.tondo("apply", str(changed), "--yes")
    done = platform.data("features", "materialize", VIEW)
    now = platform.api.describe(VIEW)["fingerprint"]
    assert (done["view"], done["version"]) == (f"{VIEW}@{now}", 1)
    (kept,) = done["kept"]
    assert kept["view"] == f"{VIEW}@{old}"
    assert kept["version"] > 1
    after = [explained(platform, body) for body in bodies[:20]]
    assert [one["predictions"] for one in after] == [one["predictions"] for one in before]
    assert platform.data("features", "check", SERVICE)["mismatches"] == 0
    assert FAMILY in platform.tondo("why", DEPLOYMENT)


def explained(platform: Installation, body: Body) -> Any:
    """A prediction with where its features come from."""
    with platform.client() as client:
        answer = client.post(f"/v1/models/{FAMILY}/predict?explain=1", json=body)
    assert answer.status_code == 200, answer.text
    return answer.json()
