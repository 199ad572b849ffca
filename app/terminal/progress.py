"""Progress of long work: a bar on a terminal, a line now and then in a log."""

from __future__ import annotations

import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from tondo.app.terminal.output import visible
from tondo.features.system.progress import Advance, no_progress

_QUIET_S, _QUIET_SHARE = 10.0, 0.05
"""Lines about one step of a log are so far apart: longer, the longer the step has taken."""


@contextmanager
def progress(title: str, *, in_logs: bool = False) -> Iterator[Advance]:
    """A function to report progress to, drawn on standard error if that is a terminal.

    Otherwise it prints nothing or, with ``in_logs``, a line for each step and a few during long
    ones.
    """
    if not sys.stderr.isatty():
        yield Lines(title) if in_logs else no_progress
        return
    from rich.console import Console
    from rich.progress import BarColumn, Progress, SpinnerColumn, TextColumn, TimeElapsedColumn

    left = TextColumn("{task.fields[left]}", markup=False)
    columns = (SpinnerColumn(), TextColumn("{task.description}", markup=False), BarColumn(), left)
    with Progress(
        *columns, TimeElapsedColumn(), console=Console(stderr=True), transient=True
    ) as bar:
        task, pace = bar.add_task(title, total=None, left=""), Pace()

        def advance(what: str, done: int, total: int) -> None:
            left = pace(what, done, total)
            described = visible(f"{title}: {what}")
            bar.update(task, description=described, completed=done, total=total or None, left=left)

        yield advance


class Pace:
    """Says how much of a step is done, and how long the rest will take at its speed so far.

    The speed is that since the first progress of the step, as workers take a while to start.
    ``clock`` returns seconds.
    """

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._step, self._since, self._first = "", 0.0, 0

    def __call__(self, what: str, done: int, total: int) -> str:
        """Text such as ``25 of 300, 40 s left``; empty if the total is not known."""
        step = _step_of(what)
        if step != self._step:
            self._step, self._first = step, 0
        if not self._first:
            self._first, self._since = done, self._clock()
        if not total:
            return ""
        counted = f"{done:,} of {total:,}"
        if not 0 < self._first < done < total:
            return counted
        left = (self._clock() - self._since) / (done - self._first) * (total - done)
        return f"{counted}, {_in_words(left)} left"


class Lines:
    """Prints progress for a log, without control characters; ``clock`` returns seconds."""

    def __init__(self, title: str, clock: Callable[[], float] = time.monotonic) -> None:
        self._title, self._clock, self._pace = title, clock, Pace(clock)
        self._step, self._began, self._said = "", 0.0, 0.0
        self._news = ("", 0, 0)

    def __call__(self, what: str, done: int, total: int) -> None:
        """Prints a line if the step is new, or has come further a while after the last line."""
        left, now, step = self._pace(what, done, total), self._clock(), _step_of(what)
        news = (what, done, total)
        if step != self._step:
            self._step, self._began = step, now
        elif news == self._news or now < self._said + self._quiet(now):
            return
        self._said, self._news = now, news
        text = visible(f"{self._title}: {what}{f' ({left})' if left else ''}")
        print(text, file=sys.stderr, flush=True)

    def _quiet(self, now: float) -> float:
        return max(_QUIET_S, _QUIET_SHARE * (now - self._began))


def _step_of(what: str) -> str:
    return what.partition(":")[0]


def _in_words(seconds: float) -> str:
    if seconds < 90:
        return f"{seconds:.0f} s"
    return f"{seconds / 60:.0f} min" if seconds < 5400 else f"{seconds / 3600:.1f} h"
