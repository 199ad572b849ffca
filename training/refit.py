"""Refits a tested model on all rows, for ``refit="all"``.

The refitted model has no unseen rows left. Its package therefore keeps the held-out model, which
stands in for it whenever versions are measured or compared.
"""

from __future__ import annotations

import shutil
from dataclasses import dataclass, replace

import numpy as np
import orjson

from tondo.features.errors import BadInput
from tondo.features.values.number_text import format_score
from tondo.training.canvas import CanvasModel
from tondo.training.dataset import Dataset
from tondo.training.evaluation_page.numbers import date_range
from tondo.training.gates.comparison import predict_test_rows
from tondo.training.gates.learned_rows import knowledge_cutoff, training_cutoff_override
from tondo.training.package import Package, load_package
from tondo.training.package.digest import tree_digest
from tondo.training.package.package import BASELINE_FILE, HELD_OUT_FOLDER
from tondo.training.results import ModelInputs, ModelRefit
from tondo.training.scoring.jackknife import Predictions
from tondo.training.scoring.paired import jackknife_groups, metric_improvement, significance_margin
from tondo.training.stepping import Stepper
from tondo.training.trainers.port import FittedModel

_MAX_RELATIVE_LOSS = 0.05
"""How much worse than the held-out model a refit may score, since no two fits are the same."""
_LOG_LOSS_NOISE = 0.01
_SIGNIFICANCE_LEVEL = 0.01


@dataclass(frozen=True, slots=True, eq=False)
class Refit:
    """A model that was trained on all rows, which are its dataset's ``train`` split.

    ``parent_until`` is the training cutoff (UTC µs) of the refit that it continues, if any.
    """

    dataset: Dataset
    fitted: FittedModel
    package: Package
    parent_until: int | None = None


def refit_on_all_rows(stepper: Stepper) -> Refit:
    """Repeats a run's ``prepare``, ``train`` and ``assemble`` steps on all rows.

    Raises BadInput if a custom ``prepare`` step does not pass the additional rows on.
    """
    stepper.run_until("assemble")
    refit_stepper = prepare_refit(stepper)
    dataset: Dataset = refit_stepper.outputs["prepare"].value
    refit_stepper.run_until("assemble")
    stepper.done.extend(replace(step, name=f"refit {step.name}") for step in refit_stepper.done)
    fitted_model, package = (refit_stepper.outputs[name].value for name in ("train", "assemble"))
    held_out: Package = stepper.outputs["assemble"].value
    if not fitted_model.curve and package.manifest.answer == held_out.manifest.answer:
        # Without early stopping, a model such as a random forest can memorize its rows. Its scores
        # for them would make all live scores look like drift.
        baseline = replace(package.baseline(), scores=held_out.baseline().scores)
        (package.path / BASELINE_FILE).write_bytes(orjson.dumps(baseline.data()))
    shutil.copytree(held_out.path, package.path / HELD_OUT_FOLDER)
    package = load_package(package.path, tree_digest(package.path))
    parent = refit_stepper.context.frame.parent_of(stepper.context.model)
    return Refit(dataset, fitted_model, package, parent.learned_until if parent else None)


def prepare_refit(stepper: Stepper) -> Stepper:
    """Returns a stepper that has prepared all rows, given one that has trained."""
    refit_stepper = _create_stepper(stepper)
    refit_stepper.run_until("prepare")
    held_out, dataset = (each.outputs["prepare"].value for each in (stepper, refit_stepper))
    _check_rows(stepper.context.model, held_out, dataset)
    return refit_stepper


def refit_problem(model: CanvasModel, dataset: Dataset, held_out: Package, refit: Package) -> str:
    """Returns the reason that a refitted model is unfit to serve, or "".

    It has learned the test rows, so a good score on them proves nothing, but a bad one does.
    """
    before, after = (
        Predictions(predict_test_rows(dataset, package), package.manifest.answer)
        for package in (held_out, refit)
    )
    scores, subject = after.outcomes.score, "the model refitted on all rows"
    if (np.isfinite(before.outcomes.parts).all(1) > np.isfinite(after.outcomes.parts).all(1)).any():
        return f"{subject} predicts NaN or infinity for some test rows"
    if dataset.answer.kind != "retrieval" and len(scores) > 1 and (scores == scores[0]).all():
        return f"{subject} makes the same prediction for every test row"
    for metric in {str(each): each for each in (model.metric, model.kind.loss) if each}.values():
        old_value, value = before.metric(metric), after.metric(metric)
        if old_value is None or value is None:
            continue
        loss = -metric_improvement(metric, value, old_value)
        noise = _LOG_LOSS_NOISE if metric == "logloss" else 0.0
        if loss > max(_MAX_RELATIVE_LOSS * abs(old_value), noise) and loss > significance_margin(
            metric, after, before, jackknife_groups(model, dataset.test.table), _SIGNIFICANCE_LEVEL
        ):
            return (
                f"{subject} is worse than the held-out model even on test rows that it has "
                f"learned ({metric} {format_score(value)} versus {format_score(old_value)}); check "
                "the rows that it added, or train with --set refit=false"
            )
    return ""


def refit_record(model: CanvasModel, dataset: Dataset, refit: Refit) -> ModelInputs:
    """Returns the record of the rows that the refitted and the held-out model have learned."""
    details: ModelRefit = {"rows": len(refit.dataset.train.label), "metrics_of": "held-out model"}
    if override := training_cutoff_override(model, dataset):
        details["held_out_until"] = override["learned_until"]
    cutoff = knowledge_cutoff(model, [refit.dataset.train.table])
    if cutoff is not None and refit.parent_until is not None:
        cutoff = max(cutoff, refit.parent_until)
    return {"refit": details} if cutoff is None else {"refit": details, "learned_until": cutoff}


def refit_notes(model: CanvasModel, dataset: Dataset, refit: Refit) -> list[str]:
    """Says which model is registered, and which one the metrics describe."""
    start, end = date_range(refit.dataset.train, model.spine.time)
    period = f", dated {start} to {end}" if start and not model.split.columns else ""
    notes = [
        f"This version was refitted on all {len(refit.dataset.train.label):,} rows{period}. "
        f"The metrics describe the held-out model, which was trained on "
        f"{len(dataset.train.label):,} of them."
    ]
    if count := len({*refit.dataset.answer.names} - {*dataset.answer.names}):
        notes.append(f"The refit added {count:,} of its classes, which are therefore untested.")
    return notes


def _create_stepper(stepper: Stepper) -> Stepper:
    context, caching, model = stepper.context, stepper.caching, stepper.context.model
    held_out_fit: FittedModel = stepper.outputs["train"].value
    if held_out_fit.curve:  # other estimators have no best round
        model = replace(model, rounds=held_out_fit.best_round + 1, early_stopping=0)
    refit_context = replace(
        context,
        model=model,
        frame=replace(
            context.frame, is_refit=True, partition_rounds=held_out_fit.partition_rounds()
        ),
        run_id=f"{context.run_id}-refit",  # checkpoints are kept by run ID
        folder=context.folder / "refit",
        report=lambda progress: context.report(replace(progress, step=f"refit {progress.step}")),
    )
    refit_context.folder.mkdir(exist_ok=True)
    if caching is not None and caching.first:
        # A run that stopped early has cached no refit, so --from cannot require one.
        caching = replace(caching, first="" if caching.first == "evaluate" else "prepare")
    return Stepper(refit_context, caching, stepper.elsewhere)


def _check_rows(model: CanvasModel, held_out: Dataset, refit: Dataset) -> None:
    old_end, end = (knowledge_cutoff(model, [each.train.table]) for each in (held_out, refit))
    if len(refit.train.label) <= len(held_out.train.label) and (end or 0) <= (old_end or 0):
        raise BadInput(
            f"{model.family} cannot be refitted on all rows, because its prepare step chooses its "
            "own training rows",
            "Start from the splits of steps.prepare(context), or train with --set refit=false.",
        )
