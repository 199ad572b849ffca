"""Saves a function as a model."""

from __future__ import annotations

from pathlib import Path
from typing import Any


def save_function(folder: Path, predict: Any, example: Any) -> Any:
    """Saves a function with MLflow, and returns the model as MLflow loads it."""
    import mlflow

    class Model(mlflow.pyfunc.PythonModel):
        def predict(self, context, model_input, params=None):  # type: ignore[no-untyped-def]
            return predict(model_input)

    signature = None if example is None else mlflow.models.infer_signature(example)
    mlflow.pyfunc.save_model(
        folder / "saved", python_model=Model(), signature=signature, pip_requirements=[]
    )
    return mlflow.pyfunc.load_model(folder / "saved")
