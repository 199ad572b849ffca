"""Progress as people read it: how fast, how long still, and a calm log."""

from __future__ import annotations

import pytest

from tondo.app.models.runs.service.run import ProgressFormatter
from tondo.app.terminal.progress import EtaEstimator, ProgressLogger, progress
from tondo.training.progress import Progress


class Seconds:
    """A clock that stands still until it is set."""

    now = 0.0

    def __call__(self) -> float:
        return self.now


def test_the_speed_and_the_time_left_are_those_of_the_step() -> None:
    """Neither the start of workers counts, nor rounds that were done in an earlier attempt."""
    clock = Seconds()
    text_of, pace = ProgressFormatter(clock), EtaEstimator(clock)
    assert text_of(Progress("prepare")) == "prepare"
    assert text_of(Progress("train", 0, 300, rows=1_234)) == "train"
    assert pace("train", 0, 300) == "0 of 300"
    clock.now = 100.0
    begun = Progress("train", 20, 300)
    assert (text_of(begun), pace("train", 20, 300)) == ("train", "20 of 300")
    clock.now = 110.0
    text = text_of(Progress("train", 120, 300, {"auc": 0.71234}))
    assert text == "train: auc 0.7123, 12,000 rows/s"
    assert pace(text, 120, 300) == "120 of 300, 18 s left"
    assert pace("evaluate", 0, 0) == ""


def test_a_log_has_a_line_for_each_step_and_few_more(capsys: pytest.CaptureFixture[str]) -> None:
    """Ten hours of reports every half second make fewer than 200 lines, without control codes."""
    clock = Seconds()
    lines = ProgressLogger("m", clock)
    for clock.now in range(100):
        lines("join", 0, 0)
    for half_seconds in range(72_000):
        clock.now = half_seconds / 2
        lines(f"train: auc {half_seconds}", half_seconds, 72_000)
    lines("register", 0, 0)
    said = capsys.readouterr().err.splitlines()
    assert said[:2] == ["m: join", "m: train: auc 0 (0 of 72,000)"]
    assert said[-1] == "m: register"
    assert 20 < len(said) < 200
    assert all(line.isprintable() for line in said)


def test_only_long_work_writes_into_logs(capsys: pytest.CaptureFixture[str]) -> None:
    """Other commands stay silent unless a terminal can show a bar."""
    with progress("ingest") as advance:
        advance("read", 1, 2)
    assert capsys.readouterr().err == ""
