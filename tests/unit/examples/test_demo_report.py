"""The demo's report says what happened, whatever happened."""

from __future__ import annotations

import re
from dataclasses import dataclass
from pathlib import Path

import orjson
import pytest

from tondo.app.catalog.resources import Status, StoredResource, make
from tondo.app.errors import BadInput, NotFound
from tondo.app.installation.compose import Platform
from tondo.app.installation.settings import load_settings
from tondo.examples.demo.learn import parse_training_result
from tondo.examples.demo.online import MaterializeStepResult, is_serving
from tondo.examples.demo.report import (
    Report,
    Step,
    failed_step,
    format_markdown,
    format_table,
    write_report,
)
from tondo.examples.demo.stage import NOVEMBER, ReplayPeriod
from tondo.examples.demo.starting import RestartStepResult
from tondo.examples.demo.steps import DemoRunner, Ended, run_demo
from tondo.examples.demo.verification import parse_check_result

GOOD = Step("flights ingested", True, ("1,000 rows", "weather 26,115"), 2.5, {"rows": 1000})
BAD = Step("served features verified", False, ("3 mismatches",), 1.0, {"mismatches": 3})


@dataclass(frozen=True, slots=True)
class Outcome:
    """A result with one number."""

    rows: int
    held: bool = True
    lines: tuple[str, ...] = ("done",)


def test_the_demo_holds_only_if_every_step_did() -> None:
    """And there was one; the verdict names the failed steps, the time and the memory."""
    assert Report((GOOD,), 3.0, 10).held
    assert not Report((), 3.0, 10).held
    report = Report((GOOD, BAD), 330.0, 5_400_000_000)
    assert not report.held
    assert report.verdict == (
        "these steps failed: served features verified; 5.5 minutes, peak memory 5.4 GB"
    )


def test_what_proves_nothing_does_not_hold() -> None:
    """A view without entities, a comparison of nothing or with a mismatch, and no answer."""
    period = ReplayPeriod(NOVEMBER, NOVEMBER + 1)
    for values, held in (({"a": 3, "b": 1}, True), ({"a": 3, "b": 0}, False), ({}, False)):
        assert MaterializeStepResult(period, values, {}).held is held
    done = {"rows": 9, "values": 90, "mismatches": 0, "differences_at_q": 2, "gap": {"p50": 1500}}
    assert parse_check_result(done, {}).held
    assert not parse_check_result({**done, "mismatches": 1}, {}).held
    assert not parse_check_result({**done, "values": 0}, {}).held
    assert RestartStepResult(4.0, 21.0, 1, "").held
    assert not RestartStepResult(4.0, 21.0, 0, "503: away").held


def test_a_terminal_gets_a_table_that_fits_it() -> None:
    """On a terminal every line fits the width, and text in brackets is not taken for markup."""
    odd = Step("drift checked", True, ("most moved [red]: a", "x" * 200), 1.0)
    text = format_table(Report((GOOD, odd), 60.0, 10), width=80)
    lines = re.sub(r"\x1b\[[0-9;]*m", "", text).splitlines()
    assert max(len(line) for line in lines) <= 80
    assert "[red]" in text
    assert "every step succeeded" in text


def test_the_files_are_whole_and_say_the_same(tmp_path: Path) -> None:
    """The JSON holds every number, the page every line, and nothing else is left behind."""
    report = Report((GOOD, BAD), 60.0, 10)
    data, page = write_report(report, tmp_path / "reports")
    told = orjson.loads(data.read_bytes())
    assert (told["held"], told["peakMemoryBytes"]) == (False, 10)
    assert told["steps"][0]["data"] == {"rows": 1000}
    assert page.read_text() == format_markdown(report)
    assert "- weather 26,115" in page.read_text()
    assert sorted(p.name for p in data.parent.iterdir()) == ["demo.json", "demo.md"]


def test_an_error_tells_what_and_how_to_mend_it() -> None:
    """An error of ours keeps its hint; any other leaves its trace in the data, not in the text."""
    ours = failed_step("x", NotFound("no such table", "Ingest it."), 1.0)
    assert ours.lines == ("no such table", "Hint: Ingest it.")
    assert ours.data["trace"] == ""
    try:
        raise KeyError("gap")
    except KeyError as error:
        other = failed_step("x", error, 1.0)
    assert other.lines[0] == "KeyError: 'gap'"
    assert "test_demo_report" in other.data["trace"]
    assert not other.held


def test_a_script_tells_each_step_and_ends_at_an_error() -> None:
    """Steps are told as they end; one that fails with an error is told too, and ends the script."""
    told: list[Step] = []
    script = DemoRunner(told.append)
    assert script.run("first", lambda: Outcome(1)).rows == 1
    assert script.run("second", lambda: Outcome(2, held=False)).rows == 2

    def broken() -> Outcome:
        raise NotFound("gone")

    with pytest.raises(Ended):
        script.run("third", broken)
    assert [(step.name, step.held) for step in told] == [
        ("first", True),
        ("second", False),
        ("third", False),
    ]
    assert script.steps == told


def test_no_days_are_refused_before_anything_starts(tmp_path: Path) -> None:
    """Zero days would prove nothing, and are refused with a hint."""
    settings = load_settings(environ={}).model_copy(update={"home": tmp_path / "home"})
    with pytest.raises(BadInput, match="at least one day"):
        run_demo(Platform(settings), days=0, advance=lambda *_: None, tell=lambda _: None)
    assert not (tmp_path / "home").exists()


def job(**auc: float) -> dict[str, object]:
    """What a training job says, with these baselines."""
    return {
        "version": 3,
        "digest": "ab" * 32,
        "run": "r",
        "value": 0.75,
        "baselines": {
            "arrival_delay_request_only": 0.66,
            "arrival_delay_with_dep_delay": 0.93,
            "arrival_delay_request_with_dep_delay": 0.91,
            **auc,
        },
        "why": "passes",
        "promoted": True,
        "report": "report.json",
        "plot": "",
        "trainingSeconds": 12.0,
    }


def test_features_must_beat_the_request_alone_in_both_pairs() -> None:
    """Training holds only if history wins with and without the departure delay."""
    assert parse_training_result(job()).held
    assert not parse_training_result(job(arrival_delay_request_only=0.75)).held
    assert not parse_training_result(job(arrival_delay_with_dep_delay=0.90)).held
    lines = parse_training_result(job()).lines
    assert "0.7500 with features, 0.6600 from the request alone" in lines[0]


@pytest.mark.parametrize(
    ("phase", "version", "observed", "expected"),
    [
        ("Steady", 2, 3, True),
        ("Steady", 1, 3, False),
        ("Steady", 2, 2, False),
        ("Staging", 2, 3, False),
    ],
)
def test_served_means_steady_with_that_version(
    phase: str, version: int, observed: int, expected: bool
) -> None:
    """A deployment serves a version once it is steady with it, of the latest generation."""
    spec = {"family": "flights.arrival_delay"}
    status = Status(observed, phase, (), {"serving": {"version": version}})
    stored = StoredResource(make("Deployment", "d", spec), 3, 3, 0, 0, status)
    assert is_serving(stored, 2) is expected
