"""Models that other libraries saved answer as they did there."""

from __future__ import annotations

import shutil
from pathlib import Path
from typing import Any
from zipfile import ZipFile

import numpy as np
import pytest
import xgboost
from skl2onnx import to_onnx
from sklearn.linear_model import LinearRegression, LogisticRegression

from tondo.features.errors import BadInput, DamagedData
from tondo.training.package.answer import Answer
from tondo.training.package.class_matching import ClassOptions, match_classes
from tondo.training.package.intake import FRAMEWORK_BY_SUFFIX, ImportSpec, verify_model_file
from tondo.training.package.mlflow import pack_mlflow_model
from tondo.training.package.onnx_models import served_classes
from tondo.training.package.output_matching import OutputOptions
from tondo.training.package.runtimes import FILES, Runtime, open_runtime

RANDOM = np.random.default_rng(0)
ROWS = RANDOM.normal(size=(200, 3)).astype(np.float32)
PLACES = np.digitize(ROWS[:, 0], [-0.5, 0.5])
CLASSES = Answer("classes", ("early", "late", "on time"))


def taken(folder: Path, file: Path, expected: ImportSpec) -> Runtime:
    """The runtime of an imported file."""
    framework = FRAMEWORK_BY_SUFFIX[file.suffix]
    (folder / FILES[framework]).write_bytes(verify_model_file(file, expected))
    return open_runtime(framework, folder, expected.answer)


def saved(path: Path, model: Any, **options: Any) -> Path:
    """The model as scikit-learn users export it."""
    path.write_bytes(to_onnx(model, ROWS[:1], **options).SerializeToString())
    return path


def test_classes_get_the_order_of_the_family(tmp_path: Path) -> None:
    """A dictionary for each row, which skl2onnx returns by default, becomes a row of numbers."""
    theirs = LogisticRegression().fit(ROWS, np.array(["on time", "early", "late"])[PLACES])
    file = saved(tmp_path / "theirs.onnx", theirs)
    family = Answer("classes", ("late", "on time", "early"))
    match = match_classes(
        served_classes(file.read_bytes(), (), family, OutputOptions()), family, ClassOptions()
    )
    assert match is not None
    expected = ImportSpec(3, family, (0.0, 0.0, 0.0), classes=match.indexes)
    found = taken(tmp_path, file, expected).predict(ROWS)
    np.testing.assert_allclose(found, theirs.predict_proba(ROWS)[:, [1, 2, 0]], atol=1e-6)


def test_missing_values_are_filled_if_the_model_cannot_read_them(tmp_path: Path) -> None:
    """Without the option the message names it; with it, the values take their place."""
    theirs = LinearRegression().fit(ROWS, ROWS @ [1.0, 2.0, 3.0])
    file = saved(tmp_path / "theirs.onnx", theirs)
    with pytest.raises(DamagedData, match="--fill median"):
        verify_model_file(file, ImportSpec(3, Answer("value")))
    runtime = taken(tmp_path, file, ImportSpec(3, Answer("value"), (10.0, 20.0, 30.0)))
    rows = np.array([[np.nan, 1, 1], [1, 1, np.nan]], dtype=np.float32)
    np.testing.assert_allclose(runtime.predict(rows), [15.0, 93.0], rtol=1e-5)


def test_a_model_of_labels_returns_probabilities(tmp_path: Path) -> None:
    """``multi:softmax`` says only which class is the most probable; its trees know all."""
    trees = {"objective": "multi:softmax", "num_class": 3}
    booster = xgboost.train(trees, xgboost.DMatrix(ROWS, label=PLACES), 5)
    booster.save_model(tmp_path / "theirs.json")
    found = taken(tmp_path, tmp_path / "theirs.json", ImportSpec(3, CLASSES)).predict(ROWS)
    assert found.shape == (200, 3)
    np.testing.assert_array_equal(found.argmax(axis=1), booster.predict(xgboost.DMatrix(ROWS)))
    with pytest.raises(DamagedData, match="returns 3 numbers for a row, but a value output has 1"):
        verify_model_file(tmp_path / "theirs.json", ImportSpec(3, Answer("value")))


def test_codes_of_unknown_meaning_are_refused(tmp_path: Path) -> None:
    """Trees that split by category would read the family's own codes, which differ."""
    rows = np.stack([ROWS[:, 0], PLACES], axis=1)
    kinds = {"feature_types": ["q", "c"], "enable_categorical": True}
    trees = xgboost.train({}, xgboost.DMatrix(rows, label=PLACES == 1, **kinds), 2)
    trees.save_model(tmp_path / "theirs.ubj")
    with pytest.raises(DamagedData, match="does not store the category names"):
        verify_model_file(tmp_path / "theirs.ubj", ImportSpec(2))


def test_a_folder_of_mlflow_names_its_file(tmp_path: Path) -> None:
    """Where the model is one file, else the whole folder is packed; a way out is refused."""
    folder, scratch = tmp_path / "model", tmp_path / "scratch"
    folder.mkdir()
    scratch.mkdir()
    described = folder / "MLmodel"
    described.write_text("flavors:\n  python_function: {}\n  xgboost: {data: model.ubj}\n")
    assert pack_mlflow_model(folder, scratch) == folder / "model.ubj"
    described.write_text("flavors:\n  sklearn: {pickled_model: model.skops}\n")
    assert pack_mlflow_model(folder, scratch) == folder / "model.skops"
    described.write_text("flavors:\n  python_function: {}\n  pytorch: {}\n")
    with ZipFile(pack_mlflow_model(folder, scratch)) as packed:
        assert packed.namelist() == ["MLmodel"]
    described.write_text("flavors:\n  spark: {}\n")
    with pytest.raises(BadInput, match="flavor; found: spark"):
        pack_mlflow_model(folder, scratch)
    described.write_text("flavors:\n  onnx: {data: ../model.onnx}\n")
    with pytest.raises(DamagedData, match="outside of its folder"):
        pack_mlflow_model(folder, scratch)
    shutil.rmtree(folder)
    folder.mkdir()
    with pytest.raises(BadInput, match="not an MLflow model folder"):
        pack_mlflow_model(folder, scratch)
