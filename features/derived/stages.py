"""Reports which stage the run of a derived table has reached."""

from __future__ import annotations

from tondo.features.system.progress import ProgressCallback


class Stages:
    """The progress of one source. It has no total, since the leak check decides as it goes."""

    def __init__(self, source: str, progress: ProgressCallback) -> None:
        self._source, self._progress = source, progress
        self._stage, self._check_runs = "", 0

    def start_computation(self) -> None:
        """Reports the first run of the code."""
        self._start(f"computing {self._source}")

    def start_check_run(self) -> None:
        """Reports one more run of the code for the leak check."""
        self._check_runs += 1
        self._start(f"leak check of {self._source}: run {self._check_runs}")

    def start_commit(self) -> None:
        """Reports that the rows are being published."""
        self._start(f"committing {self._source}")

    def report_status(self, status: str) -> None:
        """Reports why the stage is waiting, or the stage itself if ``status`` is empty."""
        self._progress(status or self._stage, 0, 0)

    def _start(self, stage: str) -> None:
        self._stage = stage
        self.report_status("")
