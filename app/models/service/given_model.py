"""The file of a model that a command or a script names."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

from tondo.app.errors import NotFound

_OF_MLFLOW = ("models:/", "runs:/")


@contextmanager
def model_file(named: str | Path) -> Iterator[Path]:
    """The file, also in a folder that MLflow saved, or at an address that its client downloads."""
    from tondo.training.package.mlflow import file_in

    with TemporaryDirectory(prefix="tondo-mlflow-") as place:
        scratch, path = Path(place), Path(named)
        if str(named).startswith(_OF_MLFLOW):
            path = _downloaded(str(named), scratch / "saved")
        yield file_in(path, scratch) if path.is_dir() else path


def _downloaded(address: str, folder: Path) -> Path:
    from mlflow.artifacts import download_artifacts
    from mlflow.exceptions import MlflowException

    folder.mkdir()
    try:
        return Path(download_artifacts(address, dst_path=str(folder)))
    except MlflowException as error:
        hint = "Set MLFLOW_TRACKING_URI to the server that has it, and MLFLOW_TRACKING_TOKEN."
        raise NotFound(f"{address} cannot be downloaded: {error.message}", hint) from error
