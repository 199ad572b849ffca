"""Builds run results, and detects runs that would duplicate an existing version."""

from __future__ import annotations

import hashlib
from typing import Any

from tondo.app.catalog.model_versions import overall_test_metrics
from tondo.app.catalog.run_phases import SUCCEEDED
from tondo.app.catalog.run_status import is_draft_run
from tondo.app.errors import BadInput
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.models.runs.results import TrainingDetails, TrainingResult
from tondo.features.definitions.serial import to_canonical_json
from tondo.features.findings.results import with_findings
from tondo.training.caching.keys import frame_digest, model_for_step, serialize_definition
from tondo.training.canvas import STEPS, CanvasModel
from tondo.training.gates.promotion import Hold, Promote
from tondo.training.run import RunPorts, RunResult, run_steps
from tondo.training.run_inputs import RunInputs


def registered_result(
    result: RunResult,
    run_id: str,
    is_promoted: bool,
    views_to_materialize: list[str],
    digest: str,
) -> TrainingResult:
    """Builds the result of a run that registered a version. ``digest`` is the inputs digest."""
    model, decision = result.version, result.decision
    details: TrainingDetails = {"held": decision.why} if isinstance(decision, Hold) else {}
    if better := model.inputs.get("better"):
        details["better"] = better
    if result.popularity:
        details["popularity"] = dict(result.popularity)
    if result.naive:
        details["naive"] = result.naive
    if result.notes:
        details["notes"] = list(result.notes)
    data: TrainingResult = {
        "run": run_id,
        "family": model.family,
        "version": model.version,
        "digest": model.digest,
        "metric": model.primary_metric,
        "value": model.primary,
        "metrics": overall_test_metrics(model),
        "parameters": dict(model.lineage.parameters),
        "baselines": {
            name: evaluation.value(model.primary_metric)
            for name, evaluation in result.baselines.items()
        },
        "champion": None if result.champion is None else dict(result.champion),
        "notCompared": result.not_compared,
        "promotable": isinstance(decision, Promote),
        "why": decision.why,
        **details,
        "promoted": is_promoted,
        "leftOut": model.inputs.get("left_out", []),
        "trainingSeconds": result.fitted.seconds,
        "report": str(result.report),
        "page": str(result.page),
        "plot": str(result.plot) if result.plot else "",
        "noPlot": result.no_plot,
        "cached": [step.name for step in result.steps if step.cached],
        "findings": [],
        "toMaterialize": views_to_materialize,
        "inputs": digest,
    }
    return with_findings(data, result.remarks)


def run_trial(
    last_step: str, sample: str, model: CanvasModel, inputs: RunInputs, ports: RunPorts
) -> TrainingResult:
    """Executes a partial or sampled run. Its result has metrics if ``evaluate`` ran."""
    stepper = run_steps(model, inputs, ports, last_step)
    reason = (
        f"trained on a sample of {sample}" if sample else f"stopped after {stepper.done[-1].name}"
    )
    evaluation = stepper.outputs.get("evaluate")
    metrics = {} if evaluation is None else evaluation.value.numbers()
    train_output = stepper.outputs.get("train")
    result: TrainingResult = {
        **unregistered_result(stepper.context.run_id, model, metrics),
        "why": reason,
        "trainingSeconds": 0.0 if train_output is None else train_output.value.seconds,
        "cached": [step.name for step in stepper.done if step.cached],
        "findings": [],
    }
    return with_findings(result, stepper.remarks)


def unregistered_result(
    run_id: str, model: CanvasModel, metrics: dict[str, float | None]
) -> TrainingResult:
    """Builds a result that has metrics, but no version."""
    return {
        "run": run_id,
        "family": model.family,
        "version": None,
        "digest": "",
        "metric": str(model.metric),
        "value": metrics.get(str(model.metric)),
        "metrics": metrics,
        "baselines": {},
        "champion": None,
        "promotable": False,
        "why": "",
        "promoted": False,
        "leftOut": [],
        "trainingSeconds": 0.0,
        "report": "",
        "page": "",
        "plot": "",
        "noPlot": "",
        "cached": [],
        "findings": [],
        "toMaterialize": [],
    }


def inputs_digest(model: CanvasModel, inputs: RunInputs) -> str:
    """Returns a digest of a run's parameters, code and joined rows."""
    frame_digests = sorted(frame_digest(frame) for frame in inputs.frames.values())
    if inputs.recommender and (nearest := inputs.recommender.plan.nearest):
        frame_digests.append(nearest.digest)
    return hashlib.sha256(
        to_canonical_json([*_code_fingerprint(model, inputs), *frame_digests])
    ).hexdigest()[:16]


def _code_fingerprint(model: CanvasModel, inputs: RunInputs) -> list[Any]:
    """Fingerprints the model's definition and step code, falling back to its whole folder."""
    if inputs.caching is not None:
        try:
            definition = serialize_definition(model_for_step("evaluate", model, ()))
            codes = [inputs.caching.project.code(model, step) for step in STEPS]
            unseen_inputs = [inputs.run_id] * any(code.reads_outside for code in codes)
            return [definition, *(code.digest for code in codes), *unseen_inputs]
        except BadInput:  # a value that cannot be compared
            pass
    return [model.family, model.settings(), inputs.code.digest]


def version_with_inputs(platform: MetadataStores, digest: str) -> int | None:
    """Returns the version that was trained from inputs with this digest, if any."""
    with platform.catalog() as catalog:
        runs = catalog.list_by_phase("Run", SUCCEEDED)
    details = (run.status.detail for run in runs if not is_draft_run(run))
    return next((detail["version"] for detail in details if detail.get("inputs") == digest), None)


def unchanged_result(family: str, version: int, run_id: str) -> TrainingResult:
    """Builds the result of a run that was skipped because its inputs are unchanged."""
    reason = f"nothing new: version {version} has the same data, code and parameters"
    return {
        "run": run_id,
        "family": family,
        "version": version,
        "why": reason,
        "nothingToDo": True,
        "toMaterialize": [],
    }
