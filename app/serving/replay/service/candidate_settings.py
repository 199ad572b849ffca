"""Chooses a candidate's settings and rows, so that it differs from a version only as proposed."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from tondo.app.serving.replay.service.model_summary import ModelChange
from tondo.features.durations import duration
from tondo.training.canvas import CanvasModel
from tondo.training.definition.recorded_settings import recorded_settings, with_recorded_settings
from tondo.training.gallery import ModelVersion
from tondo.training.gates.import_leakage import IMPORTED_KEY
from tondo.training.splits import SPLIT_END_SETTINGS


@dataclass(frozen=True, slots=True)
class CandidateSettings:
    """The model to train, and sentences about its settings.

    Rows and labels that became known after ``known_until`` (UTC µs) must not be used. If
    ``same_rows_as`` is set, the candidate should get the training rows of that version.
    """

    model: CanvasModel
    note: str
    known_until: int | None = None
    same_rows_as: ModelVersion | None = None
    may_change_filter: bool = False


def choose_settings(
    model: CanvasModel, version: ModelVersion, change: ModelChange
) -> CandidateSettings:
    """Gives a project's model the version's periods and settings, unless it changes those."""
    recorded = version.lineage.parameters
    if IMPORTED_KEY in recorded:
        return CandidateSettings(model, "Its changes include the effect of its training data.")
    if not change.keeps_rows:
        note = "Its changes include the effect of any newer training data."
        return CandidateSettings(
            model, note + _describe_differences(model, version), may_change_filter=True
        )
    if change.text:
        model = model.with_settings({n: recorded[n] for n in SPLIT_END_SETTINGS if n in recorded})
        note = f"It has the periods of {version.name}.{_describe_differences(model, version)}"
    else:
        model = with_recorded_settings(model, recorded)
        note = f"It has the settings and periods of {version.name}."
    if version.started_from:
        note += f" It is trained from scratch, while that continued {version.started_from}."
    if "refit" in version.inputs:  # a refit has no period that would keep newer rows out
        return CandidateSettings(model, note, version.inputs.get("learned_until"), version)
    if model.refits_all:
        return CandidateSettings(model, f"{note} Its refit also learns from all newer rows.")
    return CandidateSettings(model, note, same_rows_as=version)


def _describe_differences(model: CanvasModel, version: ModelVersion) -> str:
    """Lists the differing settings, which include those that came from --set or tuning."""
    old = version.lineage.parameters
    new = {n: v for n, v in model.settings().items() if n in old or n in recorded_settings(model)}
    differences = [
        f"{name} {_format_setting(name, old)} → {_format_setting(name, new)}"
        for name in {**old, **new}
        if name not in (*SPLIT_END_SETTINGS, "start_from")
        and str(old.get(name)) != str(new.get(name))
    ]
    return f" Its settings are those of its file: {', '.join(differences)}." if differences else ""


def _format_setting(name: str, settings: Mapping[str, Any]) -> str:
    if name not in settings:
        return "default"
    return duration(int(settings[name])) if name == "half_life" else str(settings[name])
