"""The prepare.py of a drafted project makes the same tables as ``init``, also of later data."""

from __future__ import annotations

import subprocess
import sys

import numpy as np
import pandas as pd
import pyarrow.parquet as pq
import pytest

from tests.support.training.drafting.prepare_script import check_prepare_script
from tests.support.training.drafting.structure import (
    ROWS,
    Drafter,
    Tables,
    days,
    draft,
    loans,
    random,
)
from tondo.features.durations import DAY

__all__ = ["draft", "random"]
Random = np.random.Generator


def library(random: Random) -> Tables:
    """Tables that need every kind of preparation, with awkward names and values."""
    main = loans(random, loan_id=np.arange(ROWS), reader_id=random.integers(0, 90, ROWS))
    loan = random.integers(0, ROWS, 3 * ROWS)
    delay = pd.to_timedelta(1.0 * (random.random(len(loan)) < 0.1), "D")
    lines = {
        "loan_id": loan,
        "book_id": np.where(random.random(len(loan)) < 0.05, np.nan, loan % 70),
        "added_at": main["lent_at"][loan] + delay,
        'Fee "net" {€}': np.where(loan % 9, random.uniform(1, 9, len(loan)).round(2), np.nan),
        "class": random.choice(['a"b', "c\\", "{d}'''", None], len(loan)),
    }
    stops = {"reader_id": random.integers(0, 90, 800), "day": days(random.integers(0, 240, 800))}
    return {
        "loans": main,
        "import": lines,
        "books": {"book_id": np.arange(65), "row": random.random(65)},
        "readers": {
            "reader_id": [*map(str, range(90)), *"abcdefghijklmnopqrstuvwxyz"],
            "age": random.random(116),
        },
        "stops": {**stops, "minutes": random.random(800)},
    }


@pytest.mark.thorough
def test_the_script_repeats_each_preparation(draft: Drafter, random: Random) -> None:
    """Casts, lookups, sums of the rows that are not later, and the ends of days."""
    project = draft(library(random))
    assert check_prepare_script(project.folder) == {"loans", "import_summary", "stops"}
    series = {"day": days(range(ROWS)), "y": random.random(ROWS)}
    assert check_prepare_script(draft({"sales": series}, ahead=DAY).folder) == {"sales"}
    assert not (draft({"loans": loans(random)}).folder / "prepare.py").exists()


@pytest.mark.thorough
def test_the_script_and_its_test_run_as_printed(draft: Drafter, random: Random) -> None:
    """The test notices changed files until the script has run."""
    tables = library(random)
    folder = draft(tables).folder

    def run(*arguments: str) -> int:
        return subprocess.run([sys.executable, *arguments], cwd=folder, check=False).returncode

    test = ("-m", "pytest", "-q", "-p", "no:cacheprovider", "test_prepare.py")
    assert run(*test) == 0
    pd.DataFrame(tables["import"])[:50].to_csv(folder / "raw/import.csv", index=False)
    assert run(*test) == 1
    assert run("prepare.py") == 0
    assert (
        40 <= sum(pq.read_table(folder / "data/import_summary.parquet")["count"].to_pylist()) <= 50
    )
