"""Reads the model that a run continues from a version's package."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from tondo.training.canvas import CanvasModel
from tondo.training.compression.distillation import STUDENT_OF_KEY
from tondo.training.gallery import ModelVersion
from tondo.training.gates.import_leakage import IMPORTED_KEY
from tondo.training.package import Package
from tondo.training.package.package import WEIGHTS_FILE
from tondo.training.package.runtimes import FILES
from tondo.training.warm_start.parent import Parent, cannot_continue

_TREES = {"xgboost": "XGBoost", "lightgbm": "LightGBM"}
_MODULE = "a network of your own"
_KINDS = {**_TREES, "torch": "a built-in network", "text": "a built-in network"}
_BOOSTER_NAMES = ("booster", "boosting", "boosting_type", "boost")
_DEFAULT_BOOSTERS = ("gbtree", "gbdt")


def load_parent(model: CanvasModel, version: ModelVersion, package: Package) -> Parent:
    """Raises BadInput if the model's trainer cannot continue this version.

    If both are refitted on all rows, the tested model continues the version's held-out model and
    the refit continues its refit. No test rows would be left otherwise.
    """
    if problem := _find_problem(model, version, package):
        raise cannot_continue(model, version.name, problem)
    parent = _read_parent(model, version, package)
    if model.refits_all and package.is_refit:
        return replace(_read_parent(model, version, package.held_out()), refit=parent)
    return parent


def _read_parent(model: CanvasModel, version: ModelVersion, package: Package) -> Parent:
    manifest = package.manifest
    file = package.path / (WEIGHTS_FILE if model.module else FILES[manifest.framework])
    outputs = tuple(output.column for output in manifest.plan.outputs)
    return Parent(
        name=version.name,
        digest=package.digest,
        content=file.read_bytes(),
        columns=package.encoded_columns(),
        outputs=outputs,
        answer=manifest.answer,
        learned_until=version.inputs.get("learned_until") if package.is_refit else None,
    )


def _find_problem(model: CanvasModel, version: ModelVersion, package: Package) -> str:
    manifest, parameters = package.manifest, version.lineage.parameters
    if IMPORTED_KEY in parameters:
        return "that version was imported from a file, so its training is unknown"
    if STUDENT_OF_KEY in parameters or parameters.get("int8"):
        return "that version is compressed"
    kind = _MODULE if model.module else _KINDS[model.framework]
    old_kind = _KINDS.get(manifest.framework, "what a train step returned")
    old_kind = _MODULE if (package.path / WEIGHTS_FILE).exists() else old_kind
    if kind != old_kind:
        return f"that version is {old_kind}, and the model is {kind}"
    if manifest.answer.kind != model.answer_kind:
        return f"that version has answer={manifest.answer.kind!r}, not {model.answer_kind!r}"
    if model.framework not in _TREES:
        return ""
    if _booster(parameters) in ("rf", "random_forest"):
        return "a random forest averages its trees, so it cannot be boosted further"
    # New trees add to the old ones' sum, which must keep its meaning.
    settings = {
        "objective": (manifest.objective, model.objective),
        "offset": [
            each.replace(":", "__") for each in (parameters.get("offset", ""), model.offset)
        ],
        "booster": (_booster(parameters), _booster(model.parameters)),
    }
    for name, (old, new) in settings.items():
        if old != new:
            return f"its {name} has changed from {old or 'the default'} to {new or 'the default'}"
    return ""


def _booster(parameters: Mapping[str, Any]) -> str:
    name = next((str(parameters[each]) for each in _BOOSTER_NAMES if each in parameters), "")
    return "" if name in _DEFAULT_BOOSTERS else name
