"""The default steps of a training run: prepare, train, assemble and evaluate."""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.definitions.plan import select_outputs
from tondo.features.errors import BadInput
from tondo.features.system.clock import Clock
from tondo.features.values.distinct import sorted_distinct
from tondo.training.canvas import CanvasModel
from tondo.training.curves import CurveLog
from tondo.training.dataset import (
    Dataset,
    Split,
    TrainingFrame,
    learned_mask,
    make_dataset,
    write_split,
)
from tondo.training.gates.import_leakage import IMPORTED_KEY
from tondo.training.head_start import result_of
from tondo.training.package import Bins, Package, PackageContent, bins_of, write_package
from tondo.training.package.arrays import Floats, Ints
from tondo.training.package.baseline import text_bins, with_codes
from tondo.training.package.columns import (
    category_sizes,
    input_names,
    input_values,
    numeric_outputs,
    string_output_categories,
)
from tondo.training.package.map_inputs import (
    map_entry_names,
    with_maps_as_lists,
)
from tondo.training.package.output_matching import OutputOptions
from tondo.training.package.package import compiler_for
from tondo.training.package.writer import open_unpackaged
from tondo.training.partitions.column import added_column_name
from tondo.training.partitions.selection import plan_partitions, select_partitions
from tondo.training.progress import Progress, ProgressReporter
from tondo.training.requirements import Requirements
from tondo.training.rows.groups import list_ranks, retrieved_mask
from tondo.training.rows.population import scoring_grid
from tondo.training.rows.spilling import release_freed_memory
from tondo.training.rows.spine import invalid_label_error
from tondo.training.rows.training_rows import concat_splits, normalize_weights, training_weights
from tondo.training.rows.weights import WEIGHT
from tondo.training.scoring.evaluation import Evaluation
from tondo.training.scoring.evaluation import evaluate as measure
from tondo.training.scoring.retrieval import (
    evaluation_runtime,
    item_column_indexes,
    retrieval_items,
)
from tondo.training.scoring.segments import segment_rows
from tondo.training.trainers.modules.spec import NetworkSpec
from tondo.training.trainers.named_outputs import select_output_columns
from tondo.training.trainers.offsets import fit_offset, without_offset
from tondo.training.trainers.partitions import hide_column
from tondo.training.trainers.port import FittedModel, Trainer, TrainingJob
from tondo.training.warm_start.encoding import check_encoding

SAMPLE_ROWS = 200


@dataclass(frozen=True, slots=True, eq=False)
class RunContext:
    """The context passed to every training step, including the model, data and run folder."""

    model: CanvasModel
    frame: TrainingFrame
    run_id: str
    folder: Path
    trainer: Trainer
    clock: Clock
    report: ProgressReporter
    logged: CurveLog = field(default_factory=CurveLog)

    def log(self, step: float, /, **values: float) -> None:
        """Adds a point to the run's curve of each name, as in ``context.log(epoch, loss=0.3)``."""
        self.logged.add(step, values)


def prepare(context: RunContext) -> Dataset:
    """Splits the frame by time and computes the model's columns."""
    return make_dataset(context.model, context.frame)


def train(context: RunContext, dataset: Dataset) -> FittedModel:
    """Trains on the training split, with early stopping on the validation split.

    With ``refit=True``, it then trains on both splits for the best number of rounds.
    Raises BadInput if the objective is binary, but a label is neither 0 nor 1.
    """
    model, labels = context.model, [split.label for split in dataset.splits().values()]
    if model.answer_kind == "probability" and not all(np.isin(x, (0, 1)).all() for x in labels):
        raise invalid_label_error(model, sorted_distinct(np.concatenate(labels)).tolist())
    fitted_model = fit(context, dataset)
    return _refit(context, dataset, fitted_model) if model.refit is True else fitted_model


def _refit(context: RunContext, dataset: Dataset, initial_fit: FittedModel) -> FittedModel:
    """Retrains on both splits. Keeps the first fit's curve, which was measured on unseen rows."""
    model = replace(context.model, rounds=initial_fit.best_round + 1, early_stopping=0)
    # Checkpoints are kept by run id, and the second fit must not resume the first.
    frame = replace(context.frame, partition_rounds=initial_fit.partition_rounds())
    refit_context = replace(context, model=model, frame=frame, run_id=f"{context.run_id}-refit")
    rows = concat_splits(dataset.train, _validation_rows(model, dataset))
    final_fit = fit(refit_context, replace(dataset, train=rows))
    return replace(
        final_fit,
        curve=initial_fit.curve,
        partitions=initial_fit.partitions and initial_fit.partitions.refitted(final_fit.partitions),
        remarks=(*initial_fit.remarks, *final_fit.remarks),
        before_refit=_validation_scores(initial_fit, dataset),
        seconds=initial_fit.seconds + final_fit.seconds,
        attempts=initial_fit.attempts + final_fit.attempts - 1,
    )


def _validation_scores(fitted_model: FittedModel, dataset: Dataset) -> Floats | None:
    """Scores the validation rows. Returns None for retrieval, which needs a package."""
    if dataset.answer.kind == "retrieval":
        return None
    kind, content, partitions = fitted_model.framework, fitted_model.model, fitted_model.partitions
    with open_unpackaged(kind, content, partitions, dataset.columns, dataset.answer) as runtime:
        return runtime.predict(dataset.validate.matrix)


def fit(context: RunContext, dataset: Dataset) -> FittedModel:
    """Fits a model without ``train``'s label check or refit, so labels may be probabilities."""
    model, data = context.model, context.folder / "data"
    check_weights(model, dataset)
    offset = fit_offset(model.offset, dataset) if model.offset else None
    rows = [dataset.train.learnable(), _validation_rows(model, dataset).learnable()]
    train_rows, validation_rows = map(offset.subtract, rows) if offset else rows
    job = TrainingJob(
        name=f"{model.family}-{context.run_id}",
        train=write_split(data / "train.parquet", train_rows, training_weights(model, train_rows)),
        validate=write_split(
            data / "validate.parquet", validation_rows, normalize_weights(validation_rows.weight)
        ),
        parameters={**model.parameters, "objective": model.objective},
        rounds=model.rounds,
        early_stopping=model.early_stopping,
        report_every=model.report_interval,
        seed=model.seed,
        metric=model.stopping_metric,
        threads=model.resources.cpus,
        answer=dataset.answer,
        categories=category_sizes(dataset.columns),
        columns=input_names(dataset.columns),
        items=item_column_indexes(model, dataset),
        offset=offset.values if offset else None,
        network=NetworkSpec.of(model.module, model.loss, dataset.columns) if model.module else None,
        start=_parent_model(context, dataset),
        requirements=Requirements(model.requirements),
        partitions=plan_partitions(model, dataset, rows[1], context.frame.partition_rounds),
    )
    job = hide_column(job, added_column_name(model)) if model.partition_by else job
    context.report(Progress("train", 0, model.rounds, rows=len(dataset.train.label)))
    release_freed_memory()
    fitted = context.trainer.fit(job, context.report)
    if job.network is not None:
        from tondo.training.trainers.modules.export import export_network  # loads PyTorch

        return export_network(job, fitted, dataset, model.requirements)
    unseen_rows = rows[1] if context.frame.partition_rounds is None else None
    fitted = select_partitions(model, dataset, unseen_rows, fitted, offset)
    return replace(fitted, model=offset.add_to(fitted.model)) if offset else fitted


def _parent_model(context: RunContext, dataset: Dataset) -> bytes:
    model = context.model
    if (parent := context.frame.parent_of(model)) is None:
        return b""
    check_encoding(model, parent, dataset.columns, dataset.answer)
    return without_offset(parent.content) if model.offset else parent.content


def assemble(context: RunContext, dataset: Dataset, fitted: FittedModel) -> Package:
    """Packages the model with sample rows from the test split and the baseline for drift."""
    if IMPORTED_KEY not in context.model.parameters:  # imports have already matched their columns
        fitted = select_output_columns(fitted, dataset, OutputOptions(context.model.spine.labels()))
    if fitted.columns:
        prepare = compiler_for(fitted.framework)(dataset.plan, fitted.columns)
        dataset = dataset.reading(fitted.columns, lambda split: prepare(split.table))
    model, validation_split, test_rows = context.model, dataset.validate, dataset.test.table
    indexes = sorted_distinct(np.linspace(0, len(test_rows) - 1, SAMPLE_ROWS).astype(np.int64))
    typical_rows = _one_candidate_each(validation_split)
    if fitted.expected is not None and len(fitted.expected) < len(validation_split.label):
        validation_split = _drop_unseen_classes(validation_split.learnable())
    if model.without:
        used_outputs = {name for column in dataset.columns for name in column.expr.names()}
        dataset = replace(dataset, plan=select_outputs(dataset.plan, used_outputs))
    return write_package(
        context.folder / "package",
        PackageContent(
            family=model.family,
            plan=replace(dataset.plan, grid=scoring_grid(model), horizon=model.spine.horizon),
            columns=dataset.columns,
            model=fitted.model,
            objective=model.objective,
            samples=test_rows.take(pa.array(indexes)),  # evenly spaced
            reference=result_of(drift_baseline, dataset, model.spine.time),
            score_rows=validation_split.matrix,
            primary_metric=str(model.metric),
            framework=fitted.framework,
            framework_version=fitted.framework_version,
            expected=fitted.expected,
            answer=dataset.answer,
            weights=fitted.weights,
            partitions=fitted.partitions,
            drift_rows=None if typical_rows is None else dataset.validate.matrix[typical_rows],
        ),
    )


def evaluate(context: RunContext, dataset: Dataset, package: Package) -> Evaluation:
    """Evaluates every split and segment with the runtime that will serve the model.

    With ``refit=True`` there are no validation metrics, because the model learned those rows.
    With candidates there are no training metrics, because those lists are only samples.
    """
    model = context.model
    check_weights(model, dataset)
    package_dataset = dataset.for_package(package)
    evaluation = measure(
        model.service,
        package_dataset,
        evaluation_runtime(package, retrieval_items(dataset)),
        segment_rows(model, dataset.plan, dataset.test.table),
        model.declared_metrics,
    )
    is_omitted = {"validate": model.refit is True, "train": model.candidates is not None}
    metrics = tuple(metric for metric in evaluation.metrics if not is_omitted.get(metric.split))
    return replace(evaluation, metrics=metrics)


def check_weights(model: CanvasModel, dataset: Dataset) -> None:
    """Raises BadInput if a custom ``prepare`` step has lost the weights of the spine."""
    for name, split in dataset.splits().items() if model.spine.weight is not None else ():
        if (weight := split.weight) is None or len(weight) != len(split.label):
            raise BadInput(
                f"the prepare step of {model.family} has lost the weights of the {name} rows",
                f"Give each split's table one row per label, and keep its column {WEIGHT}.",
            )


def check_test_rows(context: RunContext, dataset: Dataset) -> None:
    """Raises BadInput if a custom ``prepare`` step tests on rows that the parent has learned."""
    model, inherited = context.model, context.frame.inherited
    if model.prepare and (count := learned_mask(model, inherited, dataset.test.table).sum()):
        raise BadInput(
            f"the prepare step of {model.family} chose {count:,} test rows that the version in "
            "start_from may have learned",
            "Take the test rows from steps.prepare(context), or add --set start_from=none.",
        )


def _validation_rows(model: CanvasModel, dataset: Dataset) -> Split:
    return (
        _drop_unseen_classes(dataset.validate)
        if model.answer_kind == "classes"
        else dataset.validate
    )


def _drop_unseen_classes(split: Split) -> Split:
    """Drops the rows whose class is absent from training, which trainers cannot score."""
    rows = np.flatnonzero(split.label >= 0)
    if len(rows) == len(split.label):
        return replace(split, group=None)
    return Split(split.table.take(pa.array(rows)), split.matrix[rows], split.label[rows])


def _one_candidate_each(split: Split) -> Ints | None:
    """Picks a random row of each list, as replicas do for drift. None without candidates."""
    if (mask := retrieved_mask(split.table)) is None or split.group is None:
        return None
    draws = np.random.default_rng(0).random(len(mask))
    return np.flatnonzero(list_ranks(split.group, draws, mask) == 0)


def drift_baseline(dataset: Dataset, time_column: str) -> dict[str, Bins]:
    """Returns drift histograms for numeric features, list and map entries, and string inputs."""
    rows = dataset.train.table
    if (typical_rows := _one_candidate_each(dataset.validate)) is not None:
        rows = dataset.validate.table.take(typical_rows)
    rows = with_maps_as_lists(dataset.plan, dataset.columns, rows)
    names = input_names(numeric_outputs(dataset.plan, rows)) + map_entry_names(dataset.columns)
    vocabularies = string_output_categories(dataset.columns)
    time_order: Any = slice(None)
    if time_column in rows.column_names:
        time_order = pc.sort_indices(rows.column(time_column)).to_numpy()
    float_columns = {field.name for field in rows.schema if pa.types.is_floating(field.type)}
    numeric_values = ((name, input_values(rows, name)) for name in names)
    return {
        **{
            name: with_codes(bins_of(values), values[time_order], is_float=name in float_columns)
            for name, values in numeric_values
        },
        **{
            name: text_bins(rows.column(name), categories)
            for name, categories in vocabularies.items()
        },
    }
