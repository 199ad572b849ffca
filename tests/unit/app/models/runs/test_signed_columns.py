"""A model that was fitted on an array reads its columns in the order of MLflow's signature."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any
from zipfile import ZipFile

import joblib
import lightgbm
import numpy as np
import pytest
import xgboost
import yaml
from sklearn.linear_model import LogisticRegression

from tests.support.app.model_import import MODEL, payments
from tests.support.findings.texts import finding_texts
from tests.support.training.trained import tried_here
from tests.unit.conftest import create_table
from tondo.app.installation.compose import open_platform
from tondo.features.errors import DamagedData
from tondo.training.package.mlflow import unpack_model

pytestmark = pytest.mark.usefixtures("no_plots")


def saved(folder: Path, flavour: str, names: list[str]) -> Path:
    """The folder of a model without names, whose second input says whether an amount is large."""
    matrix = np.random.default_rng(0).uniform(0, 20, (300, 2))
    folder.mkdir()
    if flavour == "xgboost":
        rows = xgboost.DMatrix(matrix, label=matrix[:, 1] > 10)
        xgboost.train({"objective": "binary:logistic"}, rows, 5).save_model(folder / "model.ubj")
    else:
        joblib.dump(LogisticRegression().fit(matrix, matrix[:, 1] > 10), folder / "model.pkl")
    files = {"xgboost": {"data": "model.ubj"}, "sklearn": {"pickled_model": "model.pkl"}}
    inputs = json.dumps([{"type": "double", "name": name} for name in names])
    about = {"flavors": {flavour: files[flavour]}, "signature": {"inputs": inputs}}
    (folder / "MLmodel").write_text(yaml.safe_dump(about))
    return folder


@pytest.mark.thorough
@pytest.mark.parametrize("flavour", ["xgboost", "sklearn"])
def test_the_signature_wins_over_position(
    tondo: Any, shop: Path, tmp_path: Path, flavour: str
) -> None:
    """The family has the mean first. A signature that contradicts its columns is refused."""
    (shop / "models" / "fraud" / "model.py").write_text(MODEL)
    assert tondo("apply", shop, "--yes").code == 0
    create_table(open_platform().lake(), "lake.payments", payments())

    def imported(*names: str) -> Any:
        folder = saved(tmp_path / names[0], flavour, list(names))
        with tried_here():
            return tondo("models", "import", "shop.fraud", folder, "-o", "json")

    ran = imported("count_3h", "mean_3h")
    assert ran.code == 0, ran.err
    assert ran.data["value"] > 0.8
    assert not any("does not use these columns" in remark for remark in finding_texts(ran.data))
    assert ran.data["parameters"]["imported"] in ("model.ubj", "model.pkl")
    if flavour == "xgboost":
        assert "signature lists age, mean_3h" in imported("age", "mean_3h").err


@pytest.mark.thorough
def test_a_file_may_read_some_of_the_columns(tondo: Any, shop: Path, tmp_path: Path) -> None:
    """The import lists the others."""
    (shop / "models" / "fraud" / "model.py").write_text(MODEL)
    assert tondo("apply", shop, "--yes").code == 0
    create_table(open_platform().lake(), "lake.payments", payments())
    means = np.random.default_rng(0).uniform(0, 20, (300, 1))
    rows = lightgbm.Dataset(means, means[:, 0] > 10, feature_name=["mean_3h"])
    booster = lightgbm.train({"objective": "binary", "verbose": -1}, rows, 5)
    booster.save_model(tmp_path / "model.txt")
    joblib.dump(booster, tmp_path / "model.pkl")
    for name in ("model.txt", "model.pkl"):
        with tried_here():
            ran = tondo("models", "import", "shop.fraud", tmp_path / name, "-o", "json")
        assert ran.code == 0, ran.err
        assert ran.data["value"] > 0.8
        assert "does not use these columns: spending__count_3h" in " ".join(finding_texts(ran.data))


@pytest.mark.thorough
def test_a_signature_that_swaps_named_columns_gets_a_remark(
    tondo: Any, shop: Path, tmp_path: Path
) -> None:
    """LightGBM ignores the names of a data frame, so MLflow mixes up the columns."""
    (shop / "models" / "fraud" / "model.py").write_text(MODEL)
    assert tondo("apply", shop, "--yes").code == 0
    create_table(open_platform().lake(), "lake.payments", payments())
    matrix, names = np.random.default_rng(0).uniform(0, 20, (300, 2)), ["mean_3h", "count_3h"]
    rows = lightgbm.Dataset(matrix, matrix[:, 0] > 10, feature_name=names)
    (folder := tmp_path / "saved").mkdir()
    lightgbm.train({"objective": "binary", "verbose": -1}, rows, 5).save_model(folder / "m.lgb")
    inputs = json.dumps([{"type": "double", "name": name} for name in reversed(names)])
    about = {"flavors": {"lightgbm": {"data": "m.lgb"}}, "signature": {"inputs": inputs}}
    (folder / "MLmodel").write_text(yaml.safe_dump(about))
    with tried_here():
        ran = tondo("models", "import", "shop.fraud", folder, "-o", "json")
    assert ran.data["value"] > 0.8
    assert "so its predictions will differ" in " ".join(finding_texts(ran.data))


def test_an_archive_of_data_has_no_pickle(tmp_path: Path) -> None:
    """Importing it takes no permission to run code."""
    with ZipFile(file := tmp_path / "model.mlflow-data", "w") as archive:
        archive.writestr("tondo-signature.json", json.dumps({"file": "m.pkl", "columns": ["a"]}))
        archive.writestr("model", b"")
    with pytest.raises(DamagedData, match="not a data-only format"), unpack_model(file):
        pass
