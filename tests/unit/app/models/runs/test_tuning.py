"""``tondo tune`` registers the best settings and nothing else."""

from __future__ import annotations

from pathlib import Path

import orjson
import pytest

from tests.conftest import Tondo


@pytest.fixture
def shop(tondo: Tondo, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A project from the template, whose data are still files."""
    assert tondo("init", "shop").code == 0
    folder = Path("shop").absolute()
    monkeypatch.chdir(folder)
    assert tondo("apply", ".", "--yes").code == 0
    return folder


@pytest.mark.thorough
def test_only_the_best_trial_is_registered(tondo: Tondo, shop: Path, tondo_home: Path) -> None:
    """One version has the settings of the first in the ranked table, which lies in its run."""
    for name in ("orders", "returns"):
        assert tondo("features", "ingest", name, f"data/{name}.csv").code == 0
    ranges = ("--set", "max_depth=1..4", "--set", "eta=0.05..0.5:log", "--set", "rounds=20")
    ran = tondo("tune", "shop.returns", "--local", "--trials", 5, *ranges, "-o", "json")
    assert ran.code == 0, ran.err
    best = ran.data["search"]["trials"][0]
    [version] = tondo("models", "list", "-o", "json").data
    lineage = tondo("models", "show", "shop.returns", "-o", "json").data["lineage"]
    assert version["version"] == 1
    assert lineage["parameters"].items() >= {**best["parameters"], "rounds": 20}.items()
    folder = tondo_home / "runs" / ran.data["run"]
    assert orjson.loads((folder / "trials.json").read_bytes()) == ran.data["search"]
    assert (folder / "trials.png").read_bytes().startswith(b"\x89PNG")
    assert orjson.loads((folder / "report.json").read_bytes())["search"] == ran.data["search"]

    again = tondo("tune", "shop.returns", "--local", "--resume")
    assert (again.code, "no interrupted search found for shop.returns" in again.err) == (1, True)


@pytest.mark.thorough
def test_a_wrong_search_is_refused_before_the_first_trial(
    tondo: Tondo, shop: Path, tondo_home: Path
) -> None:
    """The error says what is wrong and what to write instead; no data are joined for it."""
    for options, what, hint in (
        ("max_dept=2..8", "parameter max_dept", "max_depth"),
        ("subsample=0.5..1.5", "subsample=1.5", "another value"),
        ("eta=0.1", "no search space is defined", "--set max_depth=2..8"),
        ("eta=0.1..1 --max-cost 5", "no hourly price", "cpu_hour_price"),
        ("eta=0.1..1 --search pbt --trials 3", "2 trials per generation", "at least 4 trials"),
    ):
        ran = tondo("tune", "shop.returns", "--local", "--set", *options.split())
        assert ran.code != 0
        assert what in ran.err
        assert hint in ran.err
    assert not list(tondo_home.glob("runs/*/search"))
    assert not list(tondo_home.glob("training-sets/*"))
