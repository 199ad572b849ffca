"""Drift and gates say what they would otherwise miss, in a project that is really trained."""

import shutil

import numpy as np
import pandas as pd
import pytest

import tondo
from tests.support.findings.texts import finding_texts

pytestmark = [pytest.mark.thorough, pytest.mark.usefixtures("no_plots")]

DEFINITIONS = """
import tondo.features as f
rows = f.Source("rows", table="lake.rows", event_time="at",
    schema={"at": "time", "zip": str, "x": float, "y": float})
form = f.RequestView("form", {"zip": str, "x": float}, {"zip": f.col("zip"), "x": f.col("x")})
inputs = f.FeatureService("inputs", [form])
"""
MODEL = """
from tondo.features import col, ref
from tondo.training import CanvasModel, RandomSplit, Spine
MODEL = CanvasModel("p.m", "inputs", Spine("lake.rows", "at", "y", where=None), RandomSplit("x"),
    answer="value", rounds=20, columns={"zip": ref("form:zip").fill_null("?"), "x": ref("form:x")})
"""
MONITOR = "apiVersion: tondo/v1\nkind: Monitor\nmetadata: {name: watch}\nspec: {family: p.m}"


def rows_from(start, zips):
    """A thousand rows within a day."""
    x, times = (
        np.random.default_rng(0).random(1_000),
        pd.date_range(start, None, 1_000, "min", "UTC"),
    )
    return pd.DataFrame({"at": times, "zip": np.resize(zips, 1_000), "x": x, "y": 3 * x})


@pytest.fixture
def store(tmp_path):
    """An installation with a champion."""
    (tmp_path / "p/models/m").mkdir(parents=True)
    files = {"definitions.py": DEFINITIONS, "models/m/model.py": MODEL, "monitor.yaml": MONITOR}
    for name, text in files.items():
        (tmp_path / "p" / name).write_text(text)
    store = tondo.open(tmp_path / "home")
    store.apply(tmp_path / "p")
    store.ingest("rows", rows_from("2025-01-01", ["a", "b"]))
    store.train("p.m", promote=True, local=True)
    return store


def test_text_behind_an_expression_is_watched(store, tmp_path):
    """Without its training set, the check says that it is not."""
    assert not store.check_monitor("watch", until="2025-01-05T00:00:00Z")["drifted"]
    store.ingest("rows", rows_from("2025-06-01", ["a", "b", "a", "new", None]))
    result = store.check_monitor("watch", until="2025-06-05T00:00:00Z")
    assert result["drifted"] == ["form__zip"]
    (column,) = (each for each in result["columns"] if each["drifted"])
    assert (column["outside"], column["missing"]) == (0.25, 0.2)
    shutil.rmtree(tmp_path / "home/training-sets")
    result = store.check_monitor("watch", until="2025-06-05T00:00:00Z")
    assert result["leftOut"] == [
        "form__zip could not be compared: the training rows no longer exist"
    ]


def test_a_narrower_spine_is_pointed_out(store, tmp_path):
    """New rows alone are not."""
    store.ingest("rows", rows_from("2025-06-01", ["a", "b"]))
    assert "dataset lacks" not in str(finding_texts(store.train("p.m", local=True)))
    (tmp_path / "p/models/m/model.py").write_text(MODEL.replace("None", "col('zip') == 'a'"))
    assert "dataset lacks 500 of the 1,000 rows" in str(
        finding_texts(store.train("p.m", local=True))
    )
