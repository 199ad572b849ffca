"""Training again: from the cache, on a sample, and from what a version recorded."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

import numpy as np
import pyarrow as pa
import pytest

from tests.conftest import Tondo
from tests.support.training.learnable_flights import START
from tests.unit.conftest import create_table, times
from tondo.app.installation.compose import Platform
from tondo.app.installation.settings import load_settings
from tondo.features.durations import MINUTE

pytestmark = pytest.mark.usefixtures("no_plots")

ROWS = 1_000
DEFINITIONS = """
from tondo.features import FeatureService, RequestView, col

basket = RequestView("basket", request={"price": float}, features={"price": col("price")})
fraud = FeatureService("fraud", [basket])
"""
MODEL = """
from tondo.training import Spine
from tests.support.training.learnable_flights import flights_model

SPINE = Spine("lake.asked", time="asked_at", label="fraud")
MODEL = flights_model(1_000, family="shop.fraud", service="fraud", spine=SPINE, rounds=3)
"""


@pytest.fixture
def model(tondo: Tondo, shop: Path) -> Path:
    """The file of a model in an applied project under Git, with its data in the lake."""
    price = np.random.default_rng(0).uniform(0, 20, ROWS)
    asked_at = times(START + MINUTE * np.arange(ROWS))
    rows = pa.table({"price": price, "fraud": price > 12, "asked_at": asked_at})
    create_table(Platform(load_settings(None)).lake(), "lake.asked", rows)
    (shop / "definitions.py").write_text(DEFINITIONS)
    file = shop / "models" / "fraud" / "model.py"
    file.write_text(MODEL)
    git = ["git", "-C", str(shop), "-c", "user.name=a", "-c", "user.email=a@b"]
    for command in (["init", "-q"], ["add", "."], ["commit", "-qm", "x"]):
        subprocess.run([*git, *command], check=True, capture_output=True)
    assert tondo("apply", shop, "--yes").code == 0
    return file


@pytest.mark.thorough
def test_a_version_is_rebuilt_from_what_it_recorded(tondo: Tondo, model: Path) -> None:
    """The commit, the joined rows and the parameters give the same package, or say what is gone."""
    trained = tondo("train", "shop.fraud", "--local", "--set", "max_depth=2", "-o", "json")
    again = tondo("train", "shop.fraud", "--local", "--set", "max_depth=2", "-o", "json")
    assert {"prepare", "train", "assemble", "evaluate"} <= set(again.data["cached"])
    model.write_text(MODEL.replace("rounds=3", "rounds=4"))
    installation = Platform(load_settings(None))
    store = installation.home
    shutil.rmtree(store.artifacts)
    with installation.gallery_writer("a test") as gallery:
        gallery.prune([("shop.fraud", 1)])
    rebuilt = tondo("models", "rebuild", "shop.fraud:1", "-o", "json")
    assert rebuilt.data == {
        "version": "shop.fraud:1",
        "digest": trained.data["digest"],
        "restored": True,
    }
    assert tondo("models", "show", "shop.fraud:1", "-o", "json").data["prunedAt"] is None
    assert tondo("train", "shop.fraud", "--local").code == 0
    model.write_text(MODEL)
    lost = tondo("models", "rebuild", "shop.fraud:3")
    assert lost.code != 0
    assert "has changed, and the original code" in lost.err
    shutil.rmtree(store.training_sets)
    assert "its training set" in tondo("models", "rebuild", "shop.fraud:1").err


@pytest.mark.thorough
def test_a_cheaper_variant_becomes_a_version(tondo: Tondo, model: Path) -> None:
    """It has the original as its parent, which stays champion, and can be rebuilt as well."""
    large = ("--set", "rounds=1000", "--set", "max_depth=9", "--set", "early_stopping=0")
    trained = tondo("train", "shop.fraud", "--local", *large, "--promote", "-o", "json")
    assert trained.data["promoted"], trained.err
    made = tondo("models", "compress", "shop.fraud", "--register", "-o", "json").data
    assert (made["picked"], made["notMade"]) == ("student", {"pruned": "every column is needed"})
    assert made["registered"]["promotable"]
    first, second = tondo("models", "list", "-o", "json").data
    assert (first["aliases"], second["aliases"]) == (["champion"], [])
    assert tondo("models", "show", "shop.fraud:2", "-o", "json").data["lineage"]["parents"] == [1]
    assert "was reproduced" in tondo("models", "rebuild", "shop.fraud:2").out


def test_a_try_on_a_sample_registers_nothing(tondo: Tondo, model: Path) -> None:
    """It gives metrics like any run, but no version, and cannot be promoted."""
    tried = tondo("train", "shop.fraud", "--local", "--sample", "10%", "-o", "json")
    assert tried.data["version"] is None
    assert tried.data["value"] > 0.9
    assert tondo("models", "list", "-o", "json").data == []
    assert tondo("train", "shop.fraud", "--local", "--sample", "10%", "--promote").code == 2


def test_a_run_without_rows_fails_with_its_reason(tondo: Tondo, model: Path) -> None:
    """An empty period ends the run before anything is joined, and the record says why."""
    failed = tondo("train", "shop.fraud", "--local", "--set", "train_until=1356998400000000")
    assert "the train period has no labeled rows" in failed.err
    (run,) = tondo("runs", "list", "-o", "json").data
    assert run["phase"] == "Failed"
    assert "the train period has no labeled rows" in run["message"]
    assert not Platform(load_settings(None)).home.training_sets.exists()
