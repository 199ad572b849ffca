"""Writes tables, and drafts a project from them."""

from __future__ import annotations

import re
import runpy
import sys
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from types import ModuleType
from typing import Any

import numpy as np
import pandas as pd
import pytest

import tondo as tondo_api
from tondo.app.projects.starter.service.from_tables import create_from_tables
from tondo.features.reading.format import Format
from tondo.training.drafting.write.report import REPORT_FILE, DraftReport

ROWS = 900
START = pd.Timestamp("2025-02-01", tz="UTC")
Tables = dict[str, dict[str, Any]]


@dataclass
class Draft:
    """A drafted project, and what ``init`` said about it."""

    folder: Path
    report: DraftReport | None = None

    @property
    def said(self) -> str:
        """The full report."""
        return (self.folder / REPORT_FILE).read_text()

    @property
    def questions(self) -> list[str]:
        """The codes of the warnings."""
        return [finding.code for finding in self.report.warnings]

    @property
    def model(self) -> Any:
        """The definition of the model."""
        definitions = ModuleType("definitions")
        vars(definitions).update(runpy.run_path(str(self.folder / "definitions.py")))
        with pytest.MonkeyPatch.context() as patch:
            patch.setitem(sys.modules, "definitions", definitions)
            return runpy.run_path(str(self.folder / "models/y/model.py"))["MODEL"]

    @property
    def definitions(self) -> str:
        """The text of definitions.py."""
        return (self.folder / "definitions.py").read_text()

    @property
    def split(self) -> str:
        """The split of the model."""
        return re.findall(r"split=(.*)", (self.folder / "models/y/model.py").read_text())[0]

    def reads(self, column: str) -> bool:
        """Whether a feature reads the column as it is."""
        return bool(re.search(rf'f\.col\("{column}"\)(?!\.cast\(str\))', self.definitions))

    def load(self) -> Any:
        """Applies the project and loads its data; returns the store."""
        store = tondo_api.open()
        store.apply(self.folder)
        for file in (self.folder / "data").iterdir():
            store.ingest(file.stem, file)
        return store


Drafter = Callable[..., Draft]


def write(folder: Path, tables: Tables) -> list[Path]:
    """Writes each table as a CSV file."""
    for name, columns in tables.items():
        pd.DataFrame(columns).to_csv(folder / f"{name}.csv", index=False)
    return [folder / f"{name}.csv" for name in tables]


@pytest.fixture
def draft(tmp_path: Path) -> Drafter:
    """Drafts a project that predicts the column ``y`` of some tables."""

    def run(tables: Tables, predict: str = "y", **options: Any) -> Draft:
        folder = tmp_path / f"p{len(list(tmp_path.glob('p[0-9]*')))}"
        files = write(tmp_path, tables)
        options = {"format": Format(), **options}
        return Draft(folder, create_from_tables(folder, folder.name, files, predict, **options))

    return run


@pytest.fixture
def random() -> np.random.Generator:
    """A seeded generator for each test."""
    return np.random.default_rng(51)


def days(values: Any) -> pd.DatetimeIndex:
    """Times so many days after the start, in whole seconds."""
    return START + pd.to_timedelta(np.asarray(values) * 86_400 // 1, "s")


def loans(random: np.random.Generator, **columns: Any) -> dict[str, Any]:
    """A timed table whose label is chance."""
    return {
        "lent_at": days(np.sort(random.uniform(0, 240, ROWS))),
        "pages": random.integers(80, 900, ROWS),
        "y": random.random(ROWS) < 0.35,
        **columns,
    }
