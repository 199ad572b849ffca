"""Chooses the settings that a run records: only those that are true of its model."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import fields, replace
from typing import Any

from tondo.training.canvas import CanvasModel
from tondo.training.gates.import_leakage import IMPORTED_KEY
from tondo.training.tuning.space import JOB_SETTINGS


def recorded_settings(model: CanvasModel, *, has_rounds: bool = False) -> dict[str, Any]:
    """Returns a model's settings without the defaults of trainers that it does not use.

    ``has_rounds`` says that a custom train step has used the run's trainer. Any other step may read
    a setting that its model declares, so those are kept.
    """
    settings, is_imported = model.settings(), IMPORTED_KEY in model.parameters
    uses_trainer = model.train is None or has_rounds
    has_trees = uses_trainer and model.framework in ("xgboost", "lightgbm")
    if is_imported or not (has_trees or "objective" in model.parameters):
        del settings["objective"]
    if is_imported or not uses_trainer:
        for name, default in _job_defaults(model).items():
            if is_imported or settings[name] == default:
                del settings[name]
    return settings


def with_recorded_settings(model: CanvasModel, recorded: Mapping[str, Any]) -> CanvasModel:
    """Returns the model of a file as a version's run trained it."""
    omitted = {"refit": False, "start_from": "", "partition_by": "", **_job_defaults(model)}
    return model.with_settings({**omitted, **recorded})


def _job_defaults(model: CanvasModel) -> dict[str, Any]:
    defaults = {each.name: each.default for each in fields(model) if each.name in JOB_SETTINGS}
    return defaults | {"report_every": replace(model, report_every=None).report_interval}
