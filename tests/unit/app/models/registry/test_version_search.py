"""Model versions are found, labelled and traced from the command line and from Python."""

from __future__ import annotations

import pytest

import tondo as python_api
from tests.conftest import Tondo
from tondo.app.installation.compose import open_platform
from tondo.training.gallery import Lineage, Metric, ModelVersion

FAMILY = "shop.fraud"


@pytest.fixture
def versions(tondo: Tondo) -> list[str]:
    """Three versions, each the parent of the next."""
    with open_platform().gallery_writer("a test") as gallery:
        for number in (1, 2, 3):
            parents = (number - 1,) if number > 1 else ()
            line = Lineage(parameters={"depth": 9 + number}, parents=parents, training_set="abc")
            metrics = (Metric("auc", 0.9 - number / 10), Metric("logloss", 0.3 + number / 10))
            gallery.create(
                ModelVersion(FAMILY, f"{number:064x}", "fraud", metrics, "auc", lineage=line)
            )
    return [f"{FAMILY}:{number}" for number in (1, 2, 3)]


def test_versions_are_searched(tondo: Tondo, versions: list[str]) -> None:
    """Conditions, order and pages, with the best first by a metric."""
    for asked, found in (
        ([], [3, 2, 1]),
        (["auc>0.65", "depth<12"], [2, 1]),
        (["--sort", "auc"], [1, 2, 3]),
        (["--sort", "logloss", "--limit", "2"], [1, 2]),
        (["--sort", "auc", "--after", "shop.fraud:1"], [2, 3]),
        (["created>2026-01-01Z", "parent=shop.fraud:1"], [2]),
        (["set=abc", "created<2026-01-01Z"], []),
    ):
        rows = tondo("models", "search", *asked, "-o", "json").data
        assert [row["version"] for row in rows] == found, asked


def test_a_full_page_says_how_to_go_on(tondo: Tondo, versions: list[str]) -> None:
    """The table has the value that it is sorted by, and the next page is named beside it."""
    ran = tondo("models", "search", "--sort", "depth", "--limit", "1")
    assert ran.out.splitlines()[0].endswith("DEPTH")
    assert ran.out.splitlines()[1].endswith("10")
    assert "--after shop.fraud:1" in ran.err


def test_a_mistake_in_a_search_is_told(tondo: Tondo, versions: list[str]) -> None:
    """What cannot be searched for is an error of usage, with a hint."""
    for asked, said in (
        ("acu>1", "Did you mean auc"),
        ("auc", "is not a valid condition"),
        ("--after=shop.fraud", "is not a valid page cursor"),
    ):
        ran = tondo("models", "search", asked)
        assert (ran.code, said in ran.err) == (2, True), asked


def test_labels_and_lineage(tondo: Tondo, versions: list[str]) -> None:
    """The command line and Python set the same labels, and show lineage in both directions."""
    store = python_api.open()
    assert tondo("models", "label", versions[1], "team=eta", "stage=trial").code == 0
    assert store.label(versions[1], stage=None) == {
        "version": versions[1],
        "labels": {"team": "eta"},
    }
    assert [row["version"] for row in store.search_models("team=eta")] == [2]
    shown = tondo("models", "lineage", versions[1], "-o", "json").data
    assert (shown["madeFrom"]["parents"], shown["parentOf"]) == ([versions[0]], [versions[2]])
    assert store.lineage(versions[1]) == shown
