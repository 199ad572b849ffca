"""Resolves a user-supplied path or MLflow URI to a model file."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

from tondo.app.errors import NotFound

_MLFLOW_SCHEMES = ("models:/", "runs:/")


@contextmanager
def resolve_model_file(source: str | Path) -> Iterator[Path]:
    """Yields the model file for a path, an MLflow model folder or an MLflow URI."""
    from tondo.training.package.mlflow import pack_mlflow_model

    with TemporaryDirectory(prefix="tondo-mlflow-") as temp_dir:
        scratch_dir, path = Path(temp_dir), Path(source)
        if str(source).startswith(_MLFLOW_SCHEMES):
            path = _download_from_mlflow(str(source), scratch_dir / "saved")
        yield pack_mlflow_model(path, scratch_dir) if path.is_dir() else path


def _download_from_mlflow(uri: str, folder: Path) -> Path:
    from mlflow.artifacts import download_artifacts
    from mlflow.exceptions import MlflowException

    folder.mkdir()
    try:
        return Path(download_artifacts(uri, dst_path=str(folder)))
    except MlflowException as error:
        hint = "Set MLFLOW_TRACKING_URI and MLFLOW_TRACKING_TOKEN for your MLflow server."
        raise NotFound(f"{uri} cannot be downloaded: {error.message}", hint) from error
