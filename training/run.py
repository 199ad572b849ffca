"""Orchestrates a training run, from data preparation to registration and reporting."""

from __future__ import annotations

import shutil
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Protocol

import orjson

from tondo.features.findings import Finding
from tondo.features.findings.finding import run_checks
from tondo.features.findings.results import read_findings, with_findings
from tondo.features.system.clock import Clock
from tondo.features.system.extras import install_hint
from tondo.training.artifacts import ArtifactStore
from tondo.training.caching.keys import digest_with_environment, frame_digest
from tondo.training.candidates.run_candidates import RunCandidates
from tondo.training.canvas import STEPS, CanvasModel
from tondo.training.checks.candidate import CANDIDATE_CHECKS, Candidate
from tondo.training.dataset import Dataset, TrainingFrame
from tondo.training.definition.recorded_settings import recorded_settings
from tondo.training.evaluation_page import build_page_data, measured, write_numbers, write_page
from tondo.training.evaluation_page.importance import tree_importances
from tondo.training.evaluation_page.remarks import feature_warnings
from tondo.training.evaluation_page.results import PageMeasurements
from tondo.training.gallery import Gallery, Lineage, Metric, ModelVersion
from tondo.training.gates.comparison import Comparison, evaluate_baseline, frame_for_service
from tondo.training.gates.learned_rows import training_cutoff_override
from tondo.training.gates.naive import best_rule
from tondo.training.gates.objections import Interface, leaks_into
from tondo.training.gates.promotion import Decision, Hold, Promote
from tondo.training.gates.verdict import Scores, Verdict, judge
from tondo.training.head_start import head_starts, result_of, start_early
from tondo.training.package import Package, load_package, validate_in_child
from tondo.training.package.arrays import Floats, Ints
from tondo.training.package.candidates.writing import add_candidates
from tondo.training.package.child import with_retries
from tondo.training.package.memory import profile_package
from tondo.training.package.validation import prepare_validation
from tondo.training.partitions.report import measure_partitions, partition_notes
from tondo.training.progress import Progress, ProgressReporter, ignore_progress
from tondo.training.provenance import library_versions
from tondo.training.refit import Refit, refit_notes, refit_on_all_rows, refit_problem, refit_record
from tondo.training.requirements import pinned_versions
from tondo.training.results import ModelInputs, NaiveScore
from tondo.training.rows.forecast_rows import forecast_inputs
from tondo.training.rows.population import population_inputs
from tondo.training.rows.spilling import should_spill
from tondo.training.run_inputs import RunInputs
from tondo.training.scoring.evaluation import Evaluation
from tondo.training.scoring.joined_segments import join_segments, with_segments
from tondo.training.scoring.plots import plot_evaluation
from tondo.training.scoring.popularity import (
    popularity_metrics,
    popularity_notes,
    popularity_remarks,
)
from tondo.training.scoring.retrieval import evaluation_runtime, retrieval_items
from tondo.training.scoring.segments import segment_rows, small_segment_remarks
from tondo.training.stepping import CompletedStep, RemoteStepRunner, Stepper
from tondo.training.steps import RunContext, drift_baseline
from tondo.training.trainers.port import FittedModel, Trainer

_PAGE_DATA_FILE, _PLOT_FILE = "evaluation.json", "evaluation.png"


@dataclass(frozen=True, slots=True, eq=False)
class RunPorts:
    """The dependencies of a training run, which ``app`` provides.

    Attributes:
        baseline_trainer: The trainer for baselines; defaults to ``trainer``. A local trainer
            produces the same models without starting a cluster job for each baseline.
        commit: Called before anything is stored outside the run's folder. May raise to abort.
        elsewhere: The remote runner for steps that have dedicated resources.
    """

    gallery: Gallery
    artifacts: ArtifactStore
    trainer: Trainer
    clock: Clock
    report: ProgressReporter = ignore_progress
    baseline_trainer: Trainer | None = None
    commit: Callable[[], None] = lambda: None
    elsewhere: RemoteStepRunner | None = None


@dataclass(frozen=True, slots=True, eq=False)
class Evidence:
    """The parts of a run's decision, from which a later promotion makes its own.

    Attributes:
        alone: What the gates decided without the champion.
        gates: What they decided with it.
        defect: What is wrong with the refit, if anything.
    """

    alone: Decision
    gates: Decision
    leaks: Sequence[Finding] = ()
    defect: str = ""


@dataclass(frozen=True, slots=True, eq=False)
class RunResult:
    """The result of a training run: the version, its evaluation and the promotion decision.

    Attributes:
        champion: The champion's metrics on test rows that it was not trained on, or None if
            no champion exists or it could not be compared.
        not_compared: The reason the champion could not be compared.
        steps: The completed steps.
        remarks: Warnings about the model and the cache.
    """

    version: ModelVersion
    decision: Decision
    evidence: Evidence
    evaluation: Evaluation
    baselines: Mapping[str, Evaluation]
    champion: Mapping[str, float | None] | None
    not_compared: str
    fitted: FittedModel
    package: Package
    report: Path
    page: Path
    """The evaluation as an HTML page."""
    plot: Path | None
    no_plot: str
    """The error message if the plotting library is not installed."""
    steps: tuple[CompletedStep, ...]
    remarks: tuple[Finding, ...]
    popularity: Mapping[str, float | None] = field(default_factory=dict)
    """The test metrics of ranking by popularity, if the model has this baseline."""
    notes: tuple[str, ...] = ()
    """Facts that help to read the metrics. Unlike remarks, they are not warnings."""
    naive: NaiveScore | None = None


type RunWork[Result] = Callable[[CanvasModel, RunInputs, RunPorts], Result]
"""A part of a run that reads its rows. It writes only to the run's folder and the step cache."""


class RunExecutor(Protocol):
    """Decides in which process a part of a run is executed."""

    def __call__[Result](
        self, work: RunWork[Result], model: CanvasModel, inputs: RunInputs, ports: RunPorts
    ) -> Result:
        """Returns the result of ``work``, which must not refer to the paths that it was given."""
        ...


def execute_here[Result](
    work: RunWork[Result], model: CanvasModel, inputs: RunInputs, ports: RunPorts
) -> Result:
    """A ``RunExecutor`` that stays in this process."""
    return work(model, inputs, ports)


@dataclass(frozen=True, slots=True, eq=False)
class _Evaluated:
    """A model that is ready to be registered. ``package`` is relative to the run's folder."""

    draft: ModelVersion
    package: Path
    has_plot: bool
    build_result: Callable[..., RunResult]


def run_model(
    model: CanvasModel, inputs: RunInputs, ports: RunPorts, execute: RunExecutor = execute_here
) -> RunResult:
    """Trains and registers a model version, and evaluates the gates without promoting it.

    The package is validated in a child process and stored before the version is registered.
    """
    evaluated, folder = execute(_train_and_evaluate, model, inputs, ports), inputs.folder
    ports.report(Progress("register"))
    ports.commit()
    package = load_package(folder / evaluated.package, evaluated.draft.digest)
    if inputs.recommender:
        package = add_candidates(package, inputs.recommender.plan, inputs.recommender.towers)
    digest, page_digest = map(ports.artifacts.put, (package.path, folder / _PAGE_DATA_FILE))
    version = ports.gallery.create(replace(evaluated.draft, digest=digest, evaluation=page_digest))
    result = evaluated.build_result(
        version=version,
        package=package,
        report=folder / "report.json",
        page=write_page(folder / "evaluation.html", folder / _PAGE_DATA_FILE, version),
        plot=folder / _PLOT_FILE if evaluated.has_plot else None,
    )
    _write_report(result)
    return result


def _train_and_evaluate(model: CanvasModel, inputs: RunInputs, ports: RunPorts) -> _Evaluated:
    context = create_context(model, inputs, ports)
    frames = {
        name: frame_for_service(name, inputs.frames, inputs.plans) for name in model.baselines
    }
    stepper = Stepper(context, inputs.caching, ports.elsewhere)
    stepper.run_until("prepare")
    dataset: Dataset = stepper.outputs["prepare"].value
    segment_rows(model, dataset.plan, dataset.test.table[:1])  # reports a mistake before training
    segments = join_segments(model, dataset, inputs.segment_plan, inputs.join)
    with ExitStack() as stack:
        if _can_overlap(model, dataset) and not stepper.is_cached("train"):
            stack.enter_context(head_starts())
            prepare_validation()
        start_early(drift_baseline, dataset, model.spine.time)
        start_early(best_rule, model, dataset, inputs.labeled_rows)
        stepper.run_until("assemble")
        package: Package = stepper.outputs["assemble"].value
        start_early(tree_importances, package, dataset.test.matrix)
        start_early(feature_warnings, dataset, package, model.offset)
        refit = refit_on_all_rows(stepper) if model.refits_all else None
        served = refit.package if refit else package  # validating a refit covers both models
        validate = partial(validate_in_child, served.path, served.digest)
        validation = stepper.run_cached("validate", [served.digest], lambda: with_retries(validate))
        for each in dict.fromkeys([package, served]):
            stack.enter_context(each.share_runtime(with_retries(each.open_runtime)))
        return _evaluate(stepper, frames, inputs, ports, validation.resident_bytes, refit, segments)


def _can_overlap(model: CanvasModel, dataset: Dataset) -> bool:
    """Whether a run may evaluate on a second thread.

    A custom step could change the dataset meanwhile, or return a model that is not safe to open
    before its validation. A metric may not be thread-safe. A large dataset needs the memory.
    """
    return (
        model.framework in ("xgboost", "lightgbm")
        and not model.code_fields
        and not should_spill(dataset.train.matrix.nbytes)
    )


def _evaluate(
    stepper: Stepper,
    frames: Mapping[str, TrainingFrame],
    inputs: RunInputs,
    ports: RunPorts,
    resident_bytes: int,
    refit: Refit | None,
    joined_segments: Mapping[str, Ints],
) -> _Evaluated:
    """Evaluates a validated package. ``frames`` are for the baselines."""
    context, model = stepper.context, stepper.context.model
    stepper.run_until("evaluate")
    dataset, fitted_model, package, evaluation = (stepper.outputs[name].value for name in STEPS)
    baselines = _evaluate_baselines(stepper, frames, ports)
    plotted = evaluation, *baselines.values()
    start_early(_draw_curves, context, plotted)
    verdict, remarks = _apply_gates(
        model, inputs, dataset, fitted_model, package, evaluation, joined_segments
    )
    comparison, naive, defect = verdict.comparison, verdict.naive, ""
    evaluation, measurements, popularity = _measure(stepper, joined_segments, inputs.recommender)
    notes = _warm_start_notes(context, dataset) + _notes(model, inputs, dataset, refit, comparison)
    partitions = measure_partitions(model, dataset, package, fitted_model.partitions)
    notes += partition_notes(model, partitions)
    stepper.remarks.extend(_unused_parent_remarks(context, fitted_model))
    if refit:
        defect, package = refit_problem(model, dataset, package, refit.package), refit.package
        fitted_model = replace(fitted_model, seconds=fitted_model.seconds + refit.fitted.seconds)
    changes = _interface_changes(inputs, package)
    stepper.remarks.extend([*remarks, *changes])
    leaks = leaks_into(package.manifest, inputs.leaks)
    findings = [*read_findings(measurements), *stepper.remarks, *inputs.findings]
    reason = defect or inputs.objections.reason([*leaks, *changes], findings)
    decision = (
        Hold(reason) if reason and isinstance(verdict.decision, Promote) else verdict.decision
    )
    page_data = build_page_data(
        model,
        package,
        measurements,
        evaluation,
        baselines,
        None if comparison.note else comparison.champion,  # the page is about all test rows
        fitted_model,
        decision,
        popularity,
        [*notes, *context.frame.record.get("notes", ())],
        naive,
        partitions,
    )
    write_numbers(inputs.folder / _PAGE_DATA_FILE, page_data)
    draft = _build_draft(context, inputs, dataset, fitted_model, package, resident_bytes)
    if refit:
        draft = replace(draft, inputs=draft.inputs | refit_record(model, dataset, refit))
    draft = _with_metrics(draft, evaluation, baselines, popularity)
    plot, no_plot_reason = _plot_curves(stepper, plotted)
    build_result = partial(
        RunResult,
        decision=decision,
        evidence=Evidence(verdict.alone, verdict.decision, leaks, defect),
        evaluation=evaluation,
        baselines=baselines,
        champion=comparison.champion,
        not_compared=comparison.problem,
        fitted=fitted_model,
        no_plot=no_plot_reason,
        steps=tuple(stepper.done),
        remarks=(*read_findings(measurements), *stepper.remarks),
        popularity=popularity,
        notes=tuple(notes),
        naive=naive,
    )
    path, folder = package.path.absolute(), inputs.folder.absolute()
    if not path.is_relative_to(folder):  # a custom step wrote it elsewhere
        shutil.rmtree(folder / "package", ignore_errors=True)
        path = Path(shutil.copytree(path, folder / "package"))
    return _Evaluated(draft, path.relative_to(folder), plot is not None, build_result)


def _interface_changes(inputs: RunInputs, package: Package) -> list[Finding]:
    if inputs.champion is None:
        return []
    new = Interface.of(package.manifest, inputs.recommender.plan if inputs.recommender else None)
    return [*inputs.objections.interface_changes(Interface.of(inputs.champion.manifest), new)]


def _evaluate_baselines(
    stepper: Stepper, frames: Mapping[str, TrainingFrame], ports: RunPorts
) -> dict[str, Evaluation]:
    baseline_context = replace(
        stepper.context,
        model=replace(stepper.context.model, start_from=""),  # a baseline has other columns
        trainer=ports.baseline_trainer or ports.trainer,
    )
    return {
        name: stepper.run_cached(
            f"baseline {name}",
            [frame_digest(frame)],
            partial(evaluate_baseline, baseline_context, name, frame),
        )
        for name, frame in frames.items()
    }


def _measure(
    stepper: Stepper, joined_segments: Mapping[str, Ints], recommender: RunCandidates | None
) -> tuple[Evaluation, PageMeasurements, Mapping[str, float | None]]:
    """Returns the evaluation with all segments, its page's numbers, and the popularity baseline."""
    model = stepper.context.model
    dataset, _, package, evaluation = (stepper.outputs[name].value for name in STEPS)
    measurements: PageMeasurements = stepper.run_cached(
        "page",
        [stepper.outputs[name].digest for name in ("prepare", "assemble")],
        partial(measured, model, dataset, package),
    )
    if joined_segments:
        evaluation, measurements = with_segments(
            model, dataset, package, joined_segments, evaluation, measurements
        )
    popularity = popularity_metrics(model, dataset, recommender)
    measurements = with_findings(
        measurements,
        [
            *popularity_remarks(model, evaluation.value(str(model.metric)), popularity),
            *small_segment_remarks(model, measurements["segments"]),
        ],
    )
    return evaluation, measurements, popularity


def _with_metrics(
    draft: ModelVersion,
    evaluation: Evaluation,
    baselines: Mapping[str, Evaluation],
    popularity: Mapping[str, float | None],
) -> ModelVersion:
    baseline_metrics = [
        Metric(f"{draft.primary_metric}_of_{name}", baseline.value(draft.primary_metric))
        for name, baseline in baselines.items()
    ]
    baseline_metrics += [Metric(f"{name}_by_popularity", v) for name, v in popularity.items()]
    return replace(draft, metrics=(*evaluation.metrics, *baseline_metrics))


def _notes(
    model: CanvasModel,
    inputs: RunInputs,
    dataset: Dataset,
    refit: Refit | None,
    comparison: Comparison,
) -> list[str]:
    """Says which models and baselines the metrics describe."""
    notes = refit_notes(model, dataset, refit) if refit else []
    if inputs.champion and inputs.champion.is_refit and not comparison.problem:
        notes.append("The champion was refitted on all rows, so its held-out model was compared.")
    if inputs.recommender and (nearest := inputs.recommender.plan.nearest) and nearest.model:
        notes.append(f"The nearest items come from {nearest.model}.")
    if weight := model.spine.weight_text():
        notes.append(f"The metrics weight each row by {weight}. Charts count each row once.")
    return [*notes, *popularity_notes(model, dataset)]


def _warm_start_notes(context: RunContext, dataset: Dataset) -> list[str]:
    if not (reference := context.model.start_from):
        return []
    if (parent := context.frame.parent) is None:
        return [f"This version was trained from scratch, because {reference} has no version yet."]
    notes = [f"Training continued from {parent.name}."]
    if dataset.inherited:
        notes.append(f"{dataset.inherited:,} test rows are left out, since it has learned them.")
    return notes


def _unused_parent_remarks(context: RunContext, fitted_model: FittedModel) -> list[Finding]:
    if fitted_model.curve or not context.frame.parent_of(context.model):
        return []
    if context.model.parameters.get("int8"):  # a compression reuses the trained weights
        return []
    text = "start_from has no effect unless the model's train step calls steps.train."
    return [Finding("ignored-option", text, subject="start_from")]


def _apply_gates(
    model: CanvasModel,
    inputs: RunInputs,
    dataset: Dataset,
    fitted_model: FittedModel,
    package: Package,
    evaluation: Evaluation,
    joined_segments: Mapping[str, Ints],
) -> tuple[Verdict, list[Finding]]:
    """Returns the gates' verdict, and the warnings about the model."""
    package_dataset = dataset.for_package(package)
    runtime = evaluation_runtime(package, retrieval_items(dataset))
    scores = runtime.predict(package_dataset.test.matrix)
    dataset.answer.check(scores)  # a custom evaluate step may have skipped this check

    def score_validation() -> Floats | None:
        return (
            fitted_model.before_refit
            if model.refit is True
            else runtime.predict(package_dataset.validate.matrix)
        )

    verdict = judge(
        model,
        inputs,
        dataset,
        Scores(scores, evaluation.numbers(), score_validation, joined_segments),
    )
    candidate = Candidate(
        model=model,
        dataset=dataset,
        package_dataset=package_dataset,
        package=package,
        runtime=runtime,
        scores=scores,
        comparison=verdict.comparison,
        champion_recorded=inputs.champion_recorded,
        has_parents=bool(inputs.parents),
        is_useless=verdict.is_useless,
    )
    checked = run_checks(CANDIDATE_CHECKS, candidate)
    return verdict, [*fitted_model.remarks, *checked, *verdict.remarks]


def _build_draft(
    context: RunContext,
    inputs: RunInputs,
    dataset: Dataset,
    fitted_model: FittedModel,
    package: Package,
    resident_bytes: int,
) -> ModelVersion:
    """Builds the draft version to register. The caller adds the metrics."""
    model, plan, record = context.model, dataset.plan, context.frame.record
    now, definition = context.clock.now(), dict(inputs.code.definition)
    candidates = inputs.recommender.plan if inputs.recommender else None
    service = candidates.plan if candidates else context.frame.plan
    towers = candidates.nearest.model if candidates and candidates.nearest else ""
    parent, inherited = context.frame.parent_of(model), [*context.frame.inherited]
    settings = recorded_settings(model, has_rounds=bool(fitted_model.curve))
    return ModelVersion(
        family=model.family,
        digest=package.digest,
        service=model.service,
        primary_metric=str(model.metric),
        lineage=Lineage(
            run_id=inputs.run_id,
            code_digest=inputs.code.digest,
            commit=inputs.code.commit,
            dirty=inputs.code.dirty,
            parameters=settings | ({"start_from": parent.name} if parent else {}),
            training_set=str(record.get("id", "")),
            snapshots=dict(record.get("snapshots", {})),
            features={view_plan.role: view_plan.view.fingerprint for view_plan in service.views},
            parents=inputs.parents,
            environment=library_versions() | pinned_versions(model.requirements),
        ),
        framework=package.manifest.framework,
        runtime=package.manifest.parity.served,
        inputs={
            "entities": plan.required_columns[0],
            "request": plan.required_columns[1],
            "features": [column.name for column in dataset.columns],
            **(ModelInputs(label=inputs.label) if inputs.label else ModelInputs()),
            **(ModelInputs(definition=definition) if definition else ModelInputs()),
            **(ModelInputs(item=candidates.item) if candidates else ModelInputs()),
            **(ModelInputs(towers=towers) if towers else ModelInputs()),
            **(ModelInputs(inherited=inherited) if inherited else ModelInputs()),
            **inputs.code.version_inputs(),
            **_measurement_inputs(model),
            **population_inputs(model),
            **forecast_inputs(model.spine, (each.table for each in dataset.splits().values())),
            **_unused_features(model, dataset),
            **training_cutoff_override(model, dataset),
        },
        profile={**profile_package(package), "resident_bytes": float(resident_bytes)},
        owner=model.owner,
        description=model.description,
        expires_at=None if model.expires_after is None else now + model.expires_after,
    )


def _measurement_inputs(model: CanvasModel) -> ModelInputs:
    """Returns what a reader of the version's metrics cannot tell from their names."""
    inputs = ModelInputs()
    if model.custom_metrics:
        inputs["better"] = {metric.name: metric.better for metric in model.custom_metrics}
    if weight := model.spine.weight_text():
        inputs["weight"] = weight
    return inputs


def _unused_features(model: CanvasModel, dataset: Dataset) -> ModelInputs:
    """Returns the features dropped by default column selection; empty if columns are declared."""
    used_columns = {name for column in dataset.columns for name in column.expr.names()}
    handled_columns = used_columns | model.left_out
    unused_refs = [
        output.ref for output in dataset.plan.outputs if output.column not in handled_columns
    ]
    return {"left_out": unused_refs} if unused_refs and model.columns is None else {}


def _plot_curves(stepper: Stepper, evaluations: Sequence[Evaluation]) -> tuple[Path | None, str]:
    """Plots the ROC and calibration curves of a model that predicts a probability.

    If Matplotlib is missing, the returned string explains how to install it. The plot is cached,
    because importing Matplotlib takes longer than loading all cached steps.
    """
    path = stepper.context.folder / _PLOT_FILE
    draw = partial(result_of, _draw_curves, stepper.context, evaluations)
    digest = digest_with_environment([item.data() for item in evaluations])
    content, reason = stepper.run_cached("plot", [digest], draw)
    if content:
        path.write_bytes(content)
    return (path if content else None), reason


def _draw_curves(context: RunContext, evaluations: Sequence[Evaluation]) -> tuple[bytes, str]:
    curves = [(item.curves, item.value("auc")) for item in evaluations if item.curves]
    if not curves:
        return b"", ""
    title = f"{context.model.family} on the test period ({evaluations[0].rows['test']:,} rows)"
    try:
        return plot_evaluation(context.folder / _PLOT_FILE, title, curves).read_bytes(), ""
    except ModuleNotFoundError as error:
        return b"", f"{error}. {install_hint(error)}"


def _write_report(result: RunResult) -> None:
    """Writes all results of a run as JSON."""
    fitted_model, parity = result.fitted, result.package.manifest.parity
    data = {
        "version": result.version.name,
        "digest": result.version.digest,
        "decision": {"action": type(result.decision).__name__, "why": result.decision.why},
        "evaluation": result.evaluation.data(),
        "baselines": {name: baseline.data() for name, baseline in result.baselines.items()},
        "popularity": result.popularity,
        "naive": result.naive,
        "notes": result.notes,
        "champion": result.champion,
        "not_compared": result.not_compared,
        "training": {
            "best_round": fitted_model.best_round,
            "seconds": fitted_model.seconds,
            "attempts": fitted_model.attempts,
            "from_disk": fitted_model.from_disk,
            "curve": fitted_model.curve,
        },
        "runtime": {
            "served": parity.served,
            "largest_difference": parity.largest_difference,
            "rows_compared": parity.rows,
            "reason": parity.reason,
        },
        "profile": result.version.profile,
        "no_plot": result.no_plot,
    }
    result.report.write_bytes(orjson.dumps(data, option=orjson.OPT_INDENT_2))


def run_steps(model: CanvasModel, inputs: RunInputs, ports: RunPorts, last_step: str) -> Stepper:
    """Runs a model's steps up to and including ``last_step``, without registering a version."""
    stepper = Stepper(create_context(model, inputs, ports), inputs.caching, ports.elsewhere)
    stepper.run_until(last_step)
    return stepper


def create_context(model: CanvasModel, inputs: RunInputs, ports: RunPorts) -> RunContext:
    """Returns the context of a run's steps, and creates its folder."""
    inputs.folder.mkdir(parents=True, exist_ok=True)
    return RunContext(
        model=model,
        frame=frame_for_service(model.service, inputs.frames, inputs.plans),
        run_id=inputs.run_id,
        folder=inputs.folder,
        trainer=ports.trainer,
        clock=ports.clock,
        report=ports.report,
    )
