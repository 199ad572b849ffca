"""Operations on backtests. ``POST /runs`` starts one."""

from __future__ import annotations

import shutil
from pathlib import Path

import pyarrow.parquet as pq

from tondo.app.access.roles import Role
from tondo.app.errors import NotFound
from tondo.app.installation.compose import Platform
from tondo.app.installation.pending_erasures import wait_for_erasures
from tondo.app.models.backtests.results import BacktestPredictions
from tondo.app.models.runs import PREDICTIONS_FILE, find_run
from tondo.app.operations.declaring import NewFile, operation
from tondo.app.operations.reading import (
    name_data,
    returns_data,
)
from tondo.features.system.files import atomic_write
from tondo.features.system.progress import ProgressCallback


@operation(
    "POST",
    "/runs/{run}/predictions",
    Role.DEVELOPER,
    changes=False,
    python="write_backtest_predictions(run, out)",
)
@returns_data("export")
def backtest_predictions(
    platform: Platform, run: str, advance: ProgressCallback, out: NewFile
) -> BacktestPredictions:
    """Writes the scored rows of a backtest that was started with ``predictions``, as Parquet."""
    advance("copy", 0, 0)
    wait_for_erasures(platform.home)
    name = find_run(platform, run).resource.name
    name_data(platform, f"Run/{name}", "predictions")
    path = platform.home.training / name / PREDICTIONS_FILE
    if not path.exists():
        raise NotFound(
            f"predictions of run {run!r} not found",
            "Run tondo backtest --predictions FILE. They are kept for a day.",
        )
    with atomic_write(Path(out), private=True) as temp_path:
        shutil.copyfile(path, temp_path)
    return {"rows": pq.read_metadata(out).num_rows, "out": out}
