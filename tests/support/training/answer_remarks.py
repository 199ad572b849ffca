"""Builds a package from a model."""

from __future__ import annotations

import runpy
from dataclasses import replace
from pathlib import Path

from tests.support.training.learnable_flights import flights_model, flights_plan, write_flights
from tests.support.training.pipelines import packaged
from tondo.training import custom_model
from tondo.training.dataset import TrainingFrame, make_dataset
from tondo.training.package import Package
from tondo.training.package.answer import Answer

VALUE, LEVELS = Answer("value"), Answer("quantiles", ("0.1", "0.9"))


def package_of(folder: Path, result: str, answer: Answer = VALUE, **options) -> Package:
    """The package of a class that returns an expression of ``rows``."""
    (folder / "project.yaml").touch()
    (folder / "rule.py").write_text(f"class Rule:\n def predict(self, rows): return {result}")
    frame = TrainingFrame(flights_plan(), (write_flights(folder / "rows.parquet"),), {})
    dataset = replace(make_dataset(flights_model(), frame), answer=answer)
    rule = runpy.run_path(str(folder / "rule.py"))["Rule"]
    return packaged(folder / "run", dataset, custom_model(rule, dataset, **options))
