"""The files of backtests and fine-tunings. They are in a run's folder, where erasure finds them."""

from __future__ import annotations

import shutil
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from tondo.app.models.runs.service.run_folder import is_run_active

PREDICTIONS_FILE = "backtest-predictions.parquet"
ANSWERS_FILE = "language-answers.parquet"
_WORK_FOLDER = "backtest-work"
_KEEP_PREDICTIONS_S = 86_400


@contextmanager
def work_folder(run_folder: Path) -> Iterator[Path]:
    """Yields a folder for joined rows and folds, and deletes it on exit."""
    remove_backtest_leftovers(run_folder.parent)
    folder = run_folder / _WORK_FOLDER
    folder.mkdir(exist_ok=True)
    try:
        yield folder
    finally:
        shutil.rmtree(folder, ignore_errors=True)


def remove_backtest_leftovers(runs_folder: Path) -> None:
    """Deletes the rows that killed backtests left behind, and predictions older than a day."""
    for folder in list(runs_folder.glob(f"*/{_WORK_FOLDER}")):
        if not is_run_active(folder.parent):
            shutil.rmtree(folder, ignore_errors=True)
    for path in runs_folder.glob(f"*/{PREDICTIONS_FILE}"):
        with suppress(FileNotFoundError):
            if path.stat().st_mtime < time.time() - _KEEP_PREDICTIONS_S:
                path.unlink()
