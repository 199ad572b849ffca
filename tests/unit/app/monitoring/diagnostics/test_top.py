"""The home page in a terminal: what happened between two looks, at any width and in a pipe."""

from __future__ import annotations

from typing import Any

import pytest
from rich.console import Console

from tondo.app.monitoring.diagnostics.commands.recent_traffic import traffic_between
from tondo.app.monitoring.diagnostics.commands.top_page import render_overview, render_plain
from tondo.app.monitoring.diagnostics.service.service_levels import merge_traffic

NAME = "flights.arrival_delay_of_the_whole_year"


def home(second: int, **changes: Any) -> dict[str, Any]:
    """A look at a platform with one deployment and one stream."""
    level = {
        "deployment": NAME, "tier": 2, "promised": {"availability": 0.999}, "budgetLeft": 0.2,
        "kind": "Deployment", "state": "ok", "problem": "",
        "traffic": {"failed": 0, "degraded": 0, "latencies": {"1448": 100}},
    }  # fmt: skip
    health = {"backlog_events": 1_200, "lag_seconds": 2.5, "quarantined_events": 0, "failing": ""}
    return {
        "at": f"2027-01-15T08:00:{second:02}Z",
        "needed": [],
        "deployments": [level | changes],
        "streams": [{"source": "landings", "partitions": [{"partition": 0, "state": health}]}],
    }


LATER = {"failed": 2, "degraded": 10, "latencies": {"1448": 290, "11585": 108}}


def test_rates_are_those_between_two_looks() -> None:
    """Counts begin with the replicas; what was before the first look does not count."""
    lines = render_plain(home(0), home(10, traffic=LATER)).splitlines()
    assert lines[1] == "All is well"
    (tier,) = [line.split() for line in lines if line.startswith("2 ")]
    assert tier == ["2", "1", "99.9%", "20%"]
    (found,) = [line.split() for line in lines if line.startswith(NAME)]
    assert found == [NAME, "30.0", "1.4", "11.6", "0.7%", "3.3%", "20%"]
    (stream,) = [line.split() for line in lines if line.startswith("landings/0")]
    assert stream == ["landings/0", "1,200", "2.5", "0", "-"]


def test_a_narrow_terminal_cuts_off_names_alone() -> None:
    """All figures are there at 80 columns."""
    console = Console(width=80, color_system=None)
    with console.capture() as captured:
        console.print(render_overview(home(0), home(10, traffic=LATER)))
    lines = captured.get().splitlines()
    assert max(map(len, lines)) <= 80
    (found,) = [line.split() for line in lines if line.startswith("flights.")]
    assert found[0].endswith("…")
    assert found[1:] == ["30.0", "1.4", "11.6", "0.7%", "3.3%", "20%"]


def test_what_needs_somebody_comes_first() -> None:
    """With its reason and the command that helps, as it was written."""
    needed = {"kind": "Source", "name": "[red]x", "text": "stands [bold]still", "hint": "Run: y",
              "since": "2027-01-15T07:00:00Z"}  # fmt: skip
    told = render_plain(home(0), home(1) | {"needed": [needed]}).splitlines()
    assert told[1:4] == [
        "1 issue found",
        "Source/[red]x since 2027-01-15 07:00:00Z: stands [bold]still",
        "  Run: y",
    ]


def test_the_same_is_said_once_for_all_that_it_is_about() -> None:
    """Nine deployments that wait for one thing are one line."""
    about = {"kind": "Deployment", "text": "waits", "hint": "", "since": None}
    told = render_plain(home(0), home(1) | {"needed": [about | {"name": name} for name in "abc"]})
    assert "Deployment/a, Deployment/b, Deployment/c: waits\n" in told


def test_a_replica_that_ended_takes_nothing_from_the_others() -> None:
    """Its counts are gone; there are no negative numbers."""
    before = merge_traffic([{"m": (5, 1, {20: 50})}, {"m": (0, 0, {20: 7, 22: 1})}])["m"]
    assert before == {
        "failed": 5,
        "degraded": 1,
        "latencies": {1_024: 57, 2_048: 1},
    }
    after = merge_traffic([{"m": (0, 2, {20: 9, 22: 4})}])["m"]
    new = traffic_between(before, after)
    assert (new.failed, new.degraded, dict(new.latencies)) == (0, 1, {2_048: 3})
    assert (new.quantile(0.5), traffic_between(None, None).quantile(0.5)) == (2_048, None)


@pytest.mark.thorough
@pytest.mark.parametrize("options", [["--once"], []])
def test_a_platform_that_is_down_has_a_page(tondo: Any, options: list[str]) -> None:
    """In a pipe it is shown once. That it is down needs somebody."""
    ran = tondo("top", *options)
    assert (ran.code, ran.err) == (0, "")
    assert "Platform/cluster: is not running\n  Run: tondo up\n" in ran.out
    assert "Nothing is deployed yet" in ran.out
