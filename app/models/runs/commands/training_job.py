"""Entry point for training in a Ray job. The job log matches the ``tondo train`` output.

Its argument is the folder that contains the saved run request.
"""

from __future__ import annotations

import sys
from dataclasses import replace
from pathlib import Path

from tondo.app.catalog.names import STORED
from tondo.app.errors import TondoError
from tondo.app.installation.compose import open_platform
from tondo.app.models.runs.commands.training import format_training_result
from tondo.app.models.runs.service.request import load_run_request
from tondo.app.models.runs.service.training import run_in_process
from tondo.app.terminal.output import echo, print_note
from tondo.app.terminal.progress import progress
from tondo.features.system.fast_imports import collect_garbage_rarely


def main(folder: Path) -> int:
    """Runs the training request saved in ``folder`` and returns the exit code."""
    request = load_run_request(folder)
    verb = "backtest" if request.backtest else "tune" if request.search else "train"
    verb = "check" if request.check else verb
    title = f"{verb} {request.family}"
    try:
        with progress(title, in_logs=True) as on_progress:
            result = run_in_process(replace(open_platform(), project=STORED), request, on_progress)
    except TondoError as error:
        print_note(f"Error: {error.what}\nHint: {error.hint}")
        return 1
    echo(format_training_result(result))
    return 0


if __name__ == "__main__":
    collect_garbage_rarely()
    sys.exit(main(Path(sys.argv[1])))
