"""Generated models answer in Tondo as in their own library, or are refused with a hint."""

from __future__ import annotations

import warnings
from collections import Counter
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd
import pyarrow as pa
import pytest

import tondo
from tests.support.training.generated_models import UNUSUAL, Case, make_case
from tests.support.training.model_checks import (
    TIMES,
    check_answers,
    imported,
    in_a_batch,
    labeled_rows,
    over_http,
    table_of,
    written_project,
)
from tondo.features.errors import BadInput, TondoError
from tondo.training.package import Package

pytestmark = pytest.mark.usefixtures("no_plots")

LONG = [pytest.mark.release, pytest.mark.timeout(1_200)]
"""A hundred models take about four minutes, as many of them need a process of their own."""


def generated(seed: int, folder: Path) -> tuple[Case, pd.DataFrame, list[Any]]:
    """A case, its awkward rows, and its library's answers for them."""
    folder.mkdir()
    with warnings.catch_warnings(action="ignore"):
        case = make_case(seed, folder)
        rows = case.awkward_rows()
        rows = rows[case.fits(rows)]
        return case, rows, [] if case.is_ambiguous else case.answers(rows)


def check_refusal(case: Case, error: TondoError) -> None:
    """Fails unless the case may be refused, and the hint names what decides."""
    assert case.refusal, f"refused: {error}"
    assert case.refusal in error.hint, error


def check_misfits(case: Case, package: Package) -> None:
    """Fails unless each row is refused that the types of the model's inputs cannot hold."""
    rows = case.awkward_rows()
    for index in np.flatnonzero(~case.fits(rows)):
        with pytest.raises(BadInput, match="the model reads it as"):
            in_a_batch(package, table_of(rows.iloc[[index]], case.fields, "form__"))


def outcome(seed: int, folder: Path) -> str:
    """Checks one case, and returns the runtime that served it, or "refused"."""
    case, rows, expected = generated(seed, folder)
    try:
        try:
            package = imported(case, folder)
        except TondoError as error:
            check_refusal(case, error)
            return "refused"
        assert not case.is_ambiguous, "the model was accepted although its classes are not known"
        check_answers(in_a_batch(package, table_of(rows, case.fields, "form__")), expected, rows)
        check_misfits(case, package)
        if seed % 3 == 0:
            answers = over_http(package, rows.to_dict("records"))
            check_answers(answers, expected * 2, pd.concat([rows, rows]))
    except Exception as error:
        error.add_note(", ".join(case.about))
        raise
    return package.manifest.parity.served


@pytest.mark.parametrize(
    "seeds",
    [
        pytest.param(range(30), marks=pytest.mark.thorough, id="sample"),
        *(
            pytest.param(range(first, first + 100), marks=LONG, id=f"from {first}")
            for first in range(0, 500, 100)
        ),
    ],
)
def test_generated_models_answer_as_in_their_library(seeds: range, tmp_path: Path) -> None:
    """In batches and over HTTP. Only the cases that are ambiguous or too precise are refused."""
    outcomes = Counter(outcome(seed, tmp_path / str(seed)) for seed in seeds)
    print(dict(outcomes))
    assert outcomes["refused"] < len(seeds) / 4
    assert outcomes["python"] < len(seeds) / 3


@pytest.mark.parametrize(
    "seed",
    [
        pytest.param(UNUSUAL + n, marks=pytest.mark.thorough if n < 15 else pytest.mark.release)
        for n in range(150)
    ],
)
def test_unusual_models_answer_as_in_their_library(seed: int, tmp_path: Path) -> None:
    """With link functions, offsets, wrapped estimators, and ONNX inputs of every type."""
    outcome(seed, tmp_path / "case")


@pytest.mark.parametrize(
    "seed",
    [
        *(pytest.param(seed, marks=pytest.mark.thorough) for seed in (1, 5)),
        *(pytest.param(seed, marks=pytest.mark.release) for seed in range(500, 520)),
    ],
)
def test_generated_models_are_imported_by_the_public_api(
    seed: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """With a lake, child processes, options, evaluation and registration."""
    monkeypatch.setenv("TONDO_HOME", str(tmp_path / "home"))
    case, rows, expected = generated(seed, tmp_path / "case")
    project = written_project(case, tmp_path / "p")
    store = tondo.open()
    store.apply(project)
    store.ingest("rows", labeled_rows(case))
    try:
        store.import_model("p.m", case.file, project=project, **case.options)
    except TondoError as error:
        check_refusal(case, error)
        return
    assert not case.is_ambiguous
    times = pa.array([TIMES[-1]] * len(rows), pa.timestamp("us", "UTC"))
    spine = table_of(rows, case.fields).append_column("event_time", times)
    check_answers(store.predict_rows("p.m:1", spine)["prediction"].to_pylist(), expected, rows)
