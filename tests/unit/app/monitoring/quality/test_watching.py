"""Watching an installation: each change once and in order, from any point of its records."""

from __future__ import annotations

import json
import signal
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from itertools import islice
from pathlib import Path
from typing import Any

import pytest

import tondo as api
from tests.conftest import Tondo
from tondo.app.catalog.changes import Put
from tondo.app.catalog.resources import Resource, Status
from tondo.app.catalog.store import Catalog
from tondo.app.errors import BadInput, Conflict
from tondo.app.governance.audit.service.log import NOW_TOKEN, START_TOKEN, changes_since, follow
from tondo.app.installation.compose import Platform, open_platform
from tondo.training.gallery import ModelVersion, SqlGallery


@pytest.fixture
def platform() -> Platform:
    """An empty installation."""
    return open_platform()


@pytest.fixture
def catalog(platform: Platform) -> Iterator[Catalog]:
    """Its catalog, open for writing."""
    with platform.catalog_writer("a test") as catalog:
        yield catalog


@pytest.fixture
def gallery(platform: Platform) -> Iterator[SqlGallery]:
    """Its model registry, open for writing."""
    with platform.gallery_writer("a test") as gallery:
        yield gallery


def happen(catalog: Catalog, gallery: SqlGallery, number: int) -> None:
    """One change in each of the two records, the resource first."""
    catalog.write([Put(Resource("Project", f"p{number}", {}), 0)], "ann")
    gallery.create(ModelVersion("shop.fraud", f"{number:064x}", "fraud", owner="bob"))


def subjects(changes: list[dict[str, Any]]) -> list[str]:
    return [change["subject"] for change in changes]


def test_pages_of_any_size_give_each_change_once(
    platform: Platform, catalog: Catalog, gallery: SqlGallery
) -> None:
    """The order is that of the events, and every token goes on where it was given."""
    for number in range(1, 5):
        happen(catalog, gallery, number)
    wanted = [name for n in range(1, 5) for name in (f"Project/p{n}", f"shop.fraud:{n}")]
    everything = changes_since(platform)["changes"]
    assert subjects(everything) == wanted
    for limit in (1, 2, 3, 7, 8, 9):
        token, found = START_TOKEN, []
        while page := changes_since(platform, token, limit)["changes"]:
            assert len(page) <= limit
            token, found = page[-1]["token"], [*found, *page]
        assert found == everything
    for place, change in enumerate(everything, 1):
        assert changes_since(platform, change["token"])["changes"] == everything[place:]


def test_a_phase_is_a_change(platform: Platform, catalog: Catalog) -> None:
    """NOW leaves out what happened before; a resource's phase is told with the one before."""
    catalog.write([Put(Resource("Project", "shop", {}), 0)])
    now = changes_since(platform, NOW_TOKEN)
    assert now["changes"] == []
    catalog.set_status("Project", "shop", Status(phase="Ready"))
    (change,) = changes_since(platform, now["next"])["changes"]
    assert (change["action"], change["what"]) == ("phase", "none -> Ready")


def test_nothing_is_lost_or_swapped_while_others_write(
    platform: Platform, catalog: Catalog, gallery: SqlGallery
) -> None:
    """A reader beside a writer of both records gets all changes in the order of their causes."""
    count = 60

    def write() -> None:
        for number in range(1, count + 1):
            happen(catalog, gallery, number)

    with ThreadPoolExecutor(1) as pool:
        writing = pool.submit(write)
        found = list(islice(follow(platform, START_TOKEN), 2 * count))
        writing.result()
    wanted = [name for n in range(1, count + 1) for name in (f"Project/p{n}", f"shop.fraud:{n}")]
    assert subjects(found) == wanted


def test_tokens_of_other_records_are_refused(
    platform: Platform, catalog: Catalog, gallery: SqlGallery, tmp_path: Path, tondo: Tondo
) -> None:
    """One of another home, one of the future, and what is no token at all."""
    happen(catalog, gallery, 1)
    other = open_platform(home=tmp_path / "other")
    with other.catalog_writer("a test") as theirs, other.gallery_writer("a test") as models:
        happen(theirs, models, 1)
    foreign = changes_since(other, NOW_TOKEN)["next"]
    mine = changes_since(platform, NOW_TOKEN)["next"]
    future = mine.replace("1.", "2.", 1)
    for token in (foreign, future):
        with pytest.raises(Conflict, match="another installation"):
            changes_since(platform, token)
    for text in ("", "yesterday", "1.2", mine + "0" * 30, "-1.0-0.0"):
        with pytest.raises(BadInput, match="is not a valid resume token"):
            changes_since(platform, text)
    with pytest.raises(BadInput, match="at least 1"):
        changes_since(platform, mine, 0)
    assert tondo("watch", "--since", "yesterday").code == 2
    refused = tondo("watch", "--since", foreign)
    assert (refused.code, refused.out) == (1, "")
    assert "continue with the token now" in refused.err


@pytest.mark.thorough
@pytest.mark.usefixtures("ctrl_c")
def test_the_command_follows_until_ctrl_c(
    platform: Platform, catalog: Catalog, gallery: SqlGallery
) -> None:
    """Each line is a change in JSON, also one that happens meanwhile; the end is quiet."""
    happen(catalog, gallery, 1)
    command = [sys.executable, "-m", "tondo.app.cli", "watch", "--since", "start", "-o", "json"]
    with subprocess.Popen(
        command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    ) as watch:
        assert watch.stdout is not None
        assert watch.stderr is not None
        first = [json.loads(watch.stdout.readline()) for _ in range(2)]
        happen(catalog, gallery, 2)
        later = json.loads(watch.stdout.readline())
        watch.send_signal(signal.SIGINT)
        assert (watch.wait(30), watch.stderr.read()) == (0, "")
    assert subjects([*first, later]) == ["Project/p1", "shop.fraud:1", "Project/p2"]
    again = api.open().watch(since=first[0]["token"])
    assert next(again) == first[1]
