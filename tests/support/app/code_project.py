"""A project with a Python function that reads a file."""

from __future__ import annotations

import shutil
from pathlib import Path
from typing import Any

import pytest

from tondo.features.user_code import locations
from tondo.features.user_code.process_cache import current_cache

DEFINITIONS = """
from datetime import datetime
from pathlib import Path

from tondo import features as f


def load_rate(files: Path) -> float:
    return float((files / "rates" / "rate.txt").read_text())


@f.function(files=["rates"], load=load_rate)
def convert(rate, amount: float) -> float:
    return amount * rate


card = f.Entity("card", key="card")
payments = f.Source(
    "payments",
    table="lake.payments",
    event_time="paid_at",
    schema={"card": str, "amount": float, "paid_at": datetime},
)
spending = f.FeatureView(
    "spending", entity=card, source=payments, features={"last": f.last(convert(f.col("amount")))}
)
fraud = f.FeatureService("fraud", [spending])
"""
PROJECT = """
apiVersion: tondo/v1
kind: Project
metadata: {name: %s}
spec: {shared: [spending]}
"""
PAYMENT = {"card": "a", "amount": 5.0, "paid_at": "2020-01-01T00:00:00Z"}
ROWS = [{"card": "a", "event_time": "2020-01-02T00:00:00Z"}]


def write_project(folder: Path) -> Path:
    """Writes the project, named after its folder. Its function doubles an amount."""
    (folder / "rates").mkdir(parents=True)
    (folder / "rates" / "rate.txt").write_text("2")
    (folder / "definitions.py").write_text(DEFINITIONS)
    (folder / "project.yaml").write_text(PROJECT % folder.name)
    return folder


def edit(project: Path, old: str, new: str) -> None:
    """Replaces text in the project's definitions."""
    file = project / "definitions.py"
    assert old in file.read_text()
    file.write_text(file.read_text().replace(old, new))


def forget_code(cache: Path) -> None:
    """Makes this process like one on another machine, which has only the installation's store."""
    current_cache().close()
    locations._CAPTURED.clear()
    locations._STORES.clear()
    shutil.rmtree(cache, ignore_errors=True)


def last_amount(client: Any, features: Any = "spending:last", **options: Any) -> float:
    """Joins the converted amount of ``PAYMENT``."""
    return float(client.join(ROWS, features, **options)["spending__last"][0].as_py())


@pytest.fixture
def cache(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """An empty cache of bundles, in a process that has captured none."""
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    monkeypatch.setattr(locations, "_CAPTURED", {})
    monkeypatch.setattr(locations, "_STORES", {})
    return tmp_path / "cache"


@pytest.fixture
def project(tmp_path: Path, cache: Path) -> Path:
    """The folder of project shop, which is not applied."""
    return write_project(tmp_path / "shop")
