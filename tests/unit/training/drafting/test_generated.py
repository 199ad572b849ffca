"""Drafted projects find the signal in generated relational data, and not its leaks."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

import tondo
from tests.support.app.relational_data import EXPORTS, SHAPES, make_case
from tests.support.training.drafting.accounting import check_accounting
from tests.support.training.drafting.prepare_script import check_prepare_script
from tondo.app.projects.starter.service.from_tables import create_from_tables
from tondo.features.durations import DAY
from tondo.features.reading.format import Format

CASES = 204
MARGINS = {"auc": 0.08, "r2": 0.15}
"""How far a score may be above the honest one: over three standard errors of 360 test rows."""


def check_case(seed: int, folder: Path, export: str = "") -> None:
    """Drafts, applies, loads and trains a data set's project; with ``-s`` prints the scores."""
    (folder / "files").mkdir()
    case, project = make_case(seed, folder / "files", export), folder / "shop"
    lines = create_from_tables(
        project, "shop", [folder / "files"], "target", format=Format(), ahead=case.ahead_days * DAY
    )
    report = "\n".join([case.description, *lines])
    definitions = (project / "definitions.py").read_text()
    as_numbers = set(re.findall(r'f\.col\("(\w+)"\)(?!\.cast\(str\)|\.is_not_null)', definitions))
    numbered = {name for name in case.ids if f'"{name}": str' not in definitions}
    assert not as_numbers & numbered, report
    assert not [name for name in as_numbers if name.startswith(tuple(case.leaks))], report
    assert not re.search(r"Left out: \S*(tenure|rating|size|income|margin), .* computed", report)
    check_accounting(folder / "files", project, "\n".join(lines))
    check_prepare_script(project)
    store = tondo.open()
    store.apply(project)
    for file in (project / "data").iterdir():
        store.ingest(file.stem, file)
    metrics = store.train("shop.target", local=True, rounds=120)["metrics"]
    if case.is_binary:
        kind, score, chance = "auc", metrics["auc"], 0.5
    else:
        kind, score, chance = "r2", 1 - metrics["rmse"] ** 2 / case.main.target.var(), 0.0
    honest = case.honest_score()
    print(f"\n{seed} {case.description}: {kind} {score:.3f}, honestly {honest:.3f}")
    assert score - chance > 0.5 * (honest - chance), report
    assert score < honest + MARGINS[kind], report


@pytest.mark.thorough
@pytest.mark.parametrize("seed", range(len(SHAPES)))
def test_each_shape_of_data_gives_an_honest_model(seed: int, tmp_path: Path) -> None:
    """One data set of each shape."""
    check_case(seed, tmp_path)


@pytest.mark.release
@pytest.mark.parametrize("seed", range(len(SHAPES), CASES))
def test_generated_data_sets_give_honest_models(seed: int, tmp_path: Path) -> None:
    """Every shape with every kind of leak, in varied spellings."""
    check_case(seed, tmp_path)


@pytest.mark.thorough
@pytest.mark.parametrize("export", EXPORTS)
@pytest.mark.parametrize("seed", [0, 3, 4])
def test_untidy_exports_give_honest_models(seed: int, export: str, tmp_path: Path) -> None:
    """With the signal in a parent, a grandparent, and a history."""
    check_case(seed, tmp_path, export)
