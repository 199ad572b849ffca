"""A platform with an entity to erase, and its state beforehand."""

from __future__ import annotations

import shutil
from dataclasses import dataclass
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pyarrow as pa
import pytest

from tests.support.app.direct_erasure import erase, parse_subject
from tests.support.app.erasure_world import (
    BY_SHOP,
    DEFINITIONS,
    KEY,
    LIBRARY,
    NOON,
    fill,
    held,
    joined,
    values_of,
)
from tondo.app.catalog.changes import Put
from tondo.app.catalog.resources import resource_from_definition
from tondo.app.cli import run
from tondo.app.installation.compose import Platform, open_platform
from tondo.features.definitions.library import Library, resolve
from tondo.features.offline.training_set import build_training_set

ERASE = ("features", "erase", "card", "--key", f"card={KEY}", "--yes", "-o", "json")


def defined() -> Platform:
    """The installation of TONDO_HOME with definitions and nothing else."""
    made = open_platform(None)
    with made.catalog_writer("a test") as catalog:
        catalog.write([Put(resource_from_definition(one), 0) for one in DEFINITIONS])
    return made


@dataclass(frozen=True)
class Before:
    """A home, copies of it before and after an erasure, and what it held before."""

    folder: Path
    proof: dict[str, Any]
    places: set[str]
    tables: dict[str, list[Any]]
    others: tuple[list[Any], bytes]

    def enter(self, copy: str, monkeypatch: pytest.MonkeyPatch) -> Platform:
        """Puts a copy in the place of the home, for its files name each other by their paths."""
        shutil.rmtree(self.folder / "home")
        shutil.copytree(self.folder / copy, self.folder / "home")
        monkeypatch.setenv("TONDO_HOME", str(self.folder / "home"))
        return open_platform(None)


def of_others(platform: Platform, folder: Path) -> tuple[list[Any], bytes]:
    """What is online for other cards, and a join for them."""
    return values_of(platform, "c0", "c1", "c3"), joined(platform, folder / "joined.parquet")


@pytest.fixture(scope="module")
def before(tmp_path_factory: pytest.TempPathFactory) -> Before:
    """An installation with the key wherever a key can be, others beside it, and its erasure."""
    folder = tmp_path_factory.mktemp("erasure")
    home = folder / "home"
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TONDO_HOME", str(home))
        platform = defined()
        fill(platform, lambda *given: SimpleNamespace(code=run([*map(str, given)])), folder)
    plan = resolve(Library.from_definitions([BY_SHOP]), "by_shop:*")
    spine = pa.table({"shop": [0], "event_time": pa.array([NOON], pa.timestamp("us", "UTC"))})
    build_training_set(plan, platform.lake(), spine, platform.home.training_sets)
    shutil.copytree(home, folder / "full")
    places = {Path(name).parts[0] for name in held(home, KEY)}
    tables = {name: platform.lake().scan(name).to_pylist() for name in platform.lake().tables()}
    others, subject = of_others(platform, folder), parse_subject(LIBRARY, "card", {"card": KEY})
    proof = erase(platform, platform.library(), subject, lambda *_: None)
    shutil.copytree(home, folder / "erased")
    return Before(folder, proof, places, tables, others)


@pytest.fixture
def platform(before: Before, monkeypatch: pytest.MonkeyPatch) -> Platform:
    """The installation with the key."""
    return before.enter("full", monkeypatch)
