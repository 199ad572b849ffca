"""Reports progress as a bar on a terminal, or as occasional lines in a log."""

from __future__ import annotations

import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from tondo.app.terminal.text import escape_control_chars
from tondo.features.system.progress import ProgressCallback, ignore_progress

_MIN_LOG_INTERVAL_S, _LOG_INTERVAL_FRACTION = 10.0, 0.05
"""The minimum interval between log lines, in seconds and as a fraction of the step's run time."""


@contextmanager
def progress(
    title: str, *, in_logs: bool = False, is_timed: bool = False
) -> Iterator[ProgressCallback]:
    """Yields a progress callback that draws a progress bar if stderr is a terminal.

    Without a terminal, the callback is silent unless ``in_logs`` is set. In that case it logs each
    new step, with periodic updates during long steps. ``is_timed`` also logs, with elapsed times.
    """
    # Bars from several threads would overwrite each other.
    if not sys.stderr.isatty() or threading.current_thread() is not threading.main_thread():
        yield ProgressLogger(title, is_timed=is_timed) if in_logs or is_timed else ignore_progress
        return
    from rich.console import Console
    from rich.progress import BarColumn, Progress, SpinnerColumn, TextColumn, TimeElapsedColumn

    eta = TextColumn("{task.fields[left]}", markup=False)
    columns = (SpinnerColumn(), TextColumn("{task.description}", markup=False), BarColumn(), eta)
    with Progress(
        *columns, TimeElapsedColumn(), console=Console(stderr=True), transient=True
    ) as bar:
        task, estimate_eta = bar.add_task(title, total=None, left=""), EtaEstimator()

        def update_bar(message: str, completed_count: int, total: int) -> None:
            eta = estimate_eta(message, completed_count, total)
            description = escape_control_chars(f"{title}: {message}")
            bar.update(
                task,
                description=description,
                completed=completed_count,
                total=total or None,
                left=eta,
            )

        yield update_bar


class EtaEstimator:
    """Estimates the time remaining in a step from its speed so far.

    Speed is measured from the step's first progress report, because workers take a while to start.
    ``clock`` returns seconds.
    """

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._step, self._measurement_start, self._initial_count = "", 0.0, 0

    def __call__(self, message: str, completed_count: int, total: int) -> str:
        """Returns text such as ``25 of 300, 40 s left``, or "" if the total is unknown."""
        step = _step_name(message)
        if step != self._step:
            self._step, self._initial_count = step, 0
        if not self._initial_count:
            self._initial_count, self._measurement_start = completed_count, self._clock()
        if not total:
            return ""
        count_text = f"{completed_count:,} of {total:,}"
        if not 0 < self._initial_count < completed_count < total:
            return count_text
        remaining_s = (
            (self._clock() - self._measurement_start)
            / (completed_count - self._initial_count)
            * (total - completed_count)
        )
        return f"{count_text}, {_format_seconds(remaining_s)} left"


class ProgressLogger:
    """A progress callback that prints plain log lines. ``clock`` returns the time in seconds.

    With ``is_timed``, lines show the elapsed time, and an unchanged update is printed again.
    """

    def __init__(
        self, title: str, clock: Callable[[], float] = time.monotonic, *, is_timed: bool = False
    ) -> None:
        self._timed_since = clock() if is_timed else None
        self._title, self._clock, self._estimate_eta = title, clock, EtaEstimator(clock)
        self._step, self._started_at, self._printed_at = "", 0.0, 0.0
        self._last_update = ("", 0, 0)

    def __call__(self, message: str, completed_count: int, total: int) -> None:
        """Prints a line for each new step, and rate-limited updates within a step."""
        eta, now, step = (
            self._estimate_eta(message, completed_count, total),
            self._clock(),
            _step_name(message),
        )
        if self._timed_since is not None:
            message = f"{message}, {_format_seconds(now - self._timed_since)} elapsed"
        update = (message, completed_count, total)
        if step != self._step:
            self._step, self._started_at = step, now
        elif update == self._last_update or now < self._printed_at + self._log_interval(now):
            return
        self._printed_at, self._last_update = now, update
        text = escape_control_chars(f"{self._title}: {message}{f' ({eta})' if eta else ''}")
        print(text, file=sys.stderr, flush=True)

    def _log_interval(self, now: float) -> float:
        return max(_MIN_LOG_INTERVAL_S, _LOG_INTERVAL_FRACTION * (now - self._started_at))


def _step_name(message: str) -> str:
    return message.partition(":")[0]


def _format_seconds(seconds: float) -> str:
    if seconds < 90:
        return f"{seconds:.0f} s"
    return f"{seconds / 60:.0f} min" if seconds < 5400 else f"{seconds / 3600:.1f} h"
