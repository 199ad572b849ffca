"""A model of MLflow gets the types and the order of columns that its signature has."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd
import pytest

from tondo.training.package.own_code.saved import Saved

pytestmark = [pytest.mark.thorough, pytest.mark.filterwarnings("ignore")]

EXAMPLE = pd.DataFrame(
    {
        "items": np.array([1, 2], np.int32),
        "orders": [3, 40],
        "amount": np.array([0.1, 2.5], np.float32),
        "is_new": [True, False],
        "country": ["NO", "SE"],
        "last": [[1, 2], [3]],
    }
)


def loaded(folder: Path, predict: Any, signature: Any) -> Saved:
    """A function that MLflow has saved, and loaded again."""
    import mlflow

    class Model(mlflow.pyfunc.PythonModel):
        def predict(self, context, model_input, params=None):  # type: ignore[no-untyped-def]
            return predict(model_input)

    path = folder / "model"
    mlflow.pyfunc.save_model(path, python_model=Model(), signature=signature, pip_requirements=[])
    model = Saved()
    model.load(path)
    return model


def test_columns_get_the_types_of_the_signature(tmp_path: Path) -> None:
    """Tondo has floats for all numbers. A value that does not fit is an error, not rounded."""
    from mlflow.models import infer_signature

    def predict(rows: Any) -> Any:
        assert [str(kind) for kind in rows.dtypes[:3]] == ["int32", "int64", "float32"]
        flags = [-1 if flag is None else flag for flag in rows.is_new]
        return (rows["items"] + rows.orders + rows["last"].map(sum) + flags).iloc[::-1]

    model = loaded(tmp_path, predict, infer_signature(EXAMPLE))
    rows = EXAMPLE.astype(dict.fromkeys(EXAMPLE.columns[:4], float)).iloc[:, ::-1]
    assert model.predict(rows).to_dict() == {0: 8, 1: 45}
    assert model.predict(rows.assign(is_new=[np.nan, 1.0])).to_dict() == {0: 6, 1: 46}
    for value, shown in ((np.nan, "a missing value"), (2.5, "2.5"), (3e9, r"3e\+09")):
        with pytest.raises(ValueError, match=f"items has {shown}, but the model's signature says"):
            model.predict(rows.assign(items=value))


def test_tensors_go_by_their_names(tmp_path: Path) -> None:
    """Those that the model reads, and those that it returns."""
    from mlflow.models import infer_signature

    def predict(tensors: Any) -> Any:
        return {"sum": tensors["a"] + tensors["b"][:, 0], "first": tensors["a"]}

    example = {"a": np.ones(2, np.int64), "b": np.ones((2, 1), np.float32)}
    model = loaded(tmp_path, predict, infer_signature(example))
    answers = model.predict(pd.DataFrame({"b": [0.5, 1.5], "a": [1.0, 2.0]}))
    assert answers.to_dict("list") == {"sum": [1.5, 3.5], "first": [1, 2]}
