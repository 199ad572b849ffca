"""Old versions lose their packages, unless something needs them, whatever interrupts it."""

from __future__ import annotations

import io
import os
import signal
from dataclasses import replace
from pathlib import Path

import pytest

import tondo as python_api
from tests.conftest import Tondo
from tests.support.logged import bare, logged
from tondo.app.catalog.changes import Put
from tondo.app.catalog.resources import Status, make
from tondo.app.catalog.run_phases import RUNNING
from tondo.app.catalog.run_status import build_run_status, save_run
from tondo.app.installation.compose import Platform, open_platform
from tondo.app.models.registry.service.pruning import plan_pruning, prune
from tondo.app.models.runs.service.run_folder import hold_run_lock
from tondo.features.durations import DAY
from tondo.features.testing import ManualClock
from tondo.serving.models.model import RespondingVersion
from tondo.serving.prediction_logs.buffer import table_name
from tondo.serving.prediction_logs.lake_tables import LakePredictions
from tondo.training.gallery import Lineage, ModelVersion, SqlGallery

FAMILY, OTHER = "shop.fraud", "shop.returned"
LONG_AGO = 1_700_000_000_000_000


@pytest.fixture
def platform(tondo: Tondo, tmp_path: Path) -> Platform:
    """Twelve old versions with packages of 100 bytes.

    The eighth is the champion after the seventh, and its parent is the third. Another family has
    the package of the sixth. A deployment serves the fifth.
    """
    installation = open_platform()
    place, artifacts = installation.home.gallery, installation.artifacts()
    place.parent.mkdir(parents=True)
    with SqlGallery(place, ManualClock(LONG_AGO)) as gallery:
        for number in range(1, 13):
            file = tmp_path / f"model-{number}"
            file.write_text(f"{number:0100}")
            line = Lineage(parents=(3,) if number == 8 else ())
            digest, inputs = artifacts.put(file), {"features": []}
            gallery.create(ModelVersion(FAMILY, digest, "fraud", lineage=line, inputs=inputs))
            os.utime(artifacts.path(digest), (0, 0))
        gallery.create(ModelVersion(OTHER, gallery.get(FAMILY, 6).digest, "fraud"))
        gallery.move_alias(FAMILY, "champion", 7, None)
        gallery.move_alias(FAMILY, "champion", 8, 7)
    with installation.catalog_writer("a test") as catalog:
        catalog.write([Put(make("Deployment", "fraud", {"family": FAMILY, "version": 5}), 0)], "me")
    return installation


def whole(platform: Platform) -> list[int]:
    """The versions that are not marked as pruned, each with a package that can be read."""
    with platform.gallery() as gallery:
        versions = [version for version in gallery.list(FAMILY) if version.pruned_at is None]
    assert all(platform.artifacts().path(version.digest) for version in versions)
    return [version.version for version in versions]


def test_what_is_needed_stays(tondo: Tondo, platform: Platform) -> None:
    """The plan names what needs each old version; then the packages of the others are deleted."""
    asked = ["models", "prune", "--keep", "3", "--older-than", "1d"]
    planned = tondo(*asked, "--dry-run", "-o", "json").data
    kept = {row["version"]: row["keptFor"] for row in planned["versions"] if row["keptFor"]}
    assert kept == {
        f"{FAMILY}:3": f"parent of {FAMILY}:8",
        f"{FAMILY}:5": "Deployment/fraud",
        f"{FAMILY}:6": f"package of {OTHER}:1",
        f"{FAMILY}:7": "champion before",
        f"{FAMILY}:8": "champion",
    }
    assert (len(planned["versions"]), planned["bytes"]) == (9, 400)
    assert whole(platform) == list(range(1, 13))
    assert tondo(*asked, "--yes", "-o", "json").data["freed"] == 400
    assert whole(platform) == [3, 5, 6, 7, 8, 10, 11, 12]
    assert "nothing to delete" in tondo(*asked, "--yes").out


def test_nothing_is_deleted_without_a_yes(
    tondo: Tondo, platform: Platform, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The question says how much goes."""
    monkeypatch.setattr("sys.stdin", io.StringIO("no\n"))
    ran = tondo("models", "prune", "--keep", "3")
    assert ran.code == 1
    assert "Delete 4 packages (0.0 MB)?" in ran.err
    assert len(whole(platform)) == 12


def test_a_pruned_version_is_told_apart(tondo: Tondo, platform: Platform) -> None:
    """It is listed and compared by its record, and cannot be promoted or used."""
    python_api.open().prune_models(keep=3, older_than="1d", dry_run=False)
    assert "PRUNED" in tondo("models", "list", FAMILY).out.splitlines()[0]
    assert "prunedAt: '20" in tondo("models", "show", f"{FAMILY}:1").out
    assert "was pruned" in tondo("models", "compare", f"{FAMILY}:1", f"{FAMILY}:12").err
    for command in (
        ["promote", f"{FAMILY}:1"],
        ["compress", f"{FAMILY}:1"],
        ["predict", f"{FAMILY}:1", "--spine", "rows.csv", "--out", "scores.csv"],
    ):
        ran = tondo("models", *command)
        assert ran.code == 1
        assert f"the package of {FAMILY}:1 was pruned" in ran.err


def test_nothing_goes_while_a_family_is_trained(platform: Platform) -> None:
    """A run may compare its model with any version, or start from it."""
    with platform.catalog_writer("a test") as catalog:
        save_run(catalog, "r1", {"model": FAMILY}, build_run_status(RUNNING, "", LONG_AGO, {}))
    folder = platform.home.training / "r1"
    folder.mkdir(parents=True)
    with hold_run_lock(folder):
        assert plan_pruning(platform, 3, DAY).versions_to_prune == []
    assert len(plan_pruning(platform, 3, DAY).versions_to_prune) == 4


@pytest.mark.sampled
@pytest.mark.parametrize(
    "point",
    [
        "tondo.training.artifacts.LocalArtifacts.remove",
        "pathlib.Path.rename",
        "pathlib.Path.unlink",
    ],
)
def test_a_kill_leaves_no_half_version(
    platform: Platform, monkeypatch: pytest.MonkeyPatch, point: str
) -> None:
    """Every version is whole or marked, and the next run deletes what is left."""
    planned = plan_pruning(platform, 3, DAY)
    if os.fork() == 0:
        monkeypatch.setattr(point, lambda *_, **__: os.kill(os.getpid(), signal.SIGKILL))
        prune(platform, planned, "a test")
        os._exit(0)
    assert os.wait()[1] == signal.SIGKILL
    assert whole(platform) == [3, 5, 6, 7, 8, 10, 11, 12]
    again = plan_pruning(platform, 3, DAY)
    assert again.versions_to_prune == []
    assert prune(platform, again, "a test") == sum(again.package_sizes.values())
    files = [path for path in platform.home.artifacts.rglob("*") if path.is_file()]
    assert len(files) == 8


def test_what_answers_or_has_answered_stays(platform: Platform) -> None:
    """By the log, by a deployment whose family was changed since, and by an experiment."""
    table = table_name(FAMILY)
    entry = replace(bare("r", {"card": "c"}), version=RespondingVersion(FAMILY, 1))
    LakePredictions(platform.lake()).append(table, logged(entry), "batch")
    with platform.gallery() as gallery:
        digest = gallery.get(FAMILY, 2).digest
    serving = {"serving": {"version": 2, "digest": f"{digest}/query"}}
    arms = [{"name": "old", "version": "@4"}, {"name": "new"}]
    with platform.catalog_writer("a test") as catalog:
        moved = make("Deployment", "moved", {"family": OTHER, "version": 1, "model": "moved"})
        trial = make("Experiment", "trial", {"model": FAMILY, "arms": arms})
        catalog.write([Put(moved, 0), Put(trial, 0)], "me")
        catalog.set_status("Deployment", "moved", Status(1, "Staging", (), serving))
    kept = {old.version.version: old.kept_for for old in plan_pruning(platform, 3, DAY).old}
    assert [kept[number] for number in (1, 2, 4, 9)] == [
        "logged answers",
        "Deployment/moved",
        "Experiment/trial",
        "",
    ]


def test_packages_of_a_copied_home_are_deleted(platform: Platform) -> None:
    """They are as new as the copy, but not of today."""
    later = replace(platform, clock=ManualClock(platform.clock.now() + 2 * DAY))
    for path in (platform.home.root / "artifacts").rglob("*"):
        os.utime(path)
    assert prune(later, plan_pruning(later, 3, 90 * DAY), "a test") == 400
