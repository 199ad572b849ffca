"""Trains the model of one fold, and predicts with it."""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import numpy as np
import pyarrow as pa

from tondo.features.definitions.plan import ServicePlan
from tondo.features.definitions.serial import to_canonical_json
from tondo.training.backtest.dates import describe_rows
from tondo.training.backtest.results import BacktestModel
from tondo.training.dataset import row_slices
from tondo.training.package import MatrixColumn, Runtime
from tondo.training.package.answer import Answer
from tondo.training.package.arrays import Floats
from tondo.training.package.columns import compute_column, input_names, output_types
from tondo.training.package.manifest import serialize_column
from tondo.training.package.package import compiler_for
from tondo.training.package.partitions import Partitions
from tondo.training.package.runtimes import FILES
from tondo.training.package.writer import open_unpackaged
from tondo.training.refit import prepare_refit
from tondo.training.rows.frame_files import Mask
from tondo.training.scoring.retrieval import ItemRankRuntime
from tondo.training.stepping import RemoteStepRunner, Stepper
from tondo.training.steps import RunContext
from tondo.training.trainers.packed_files import PackedFiles


@dataclass(frozen=True, slots=True, eq=False)
class FoldModel:
    """Everything that determines a model's predictions, without the rest of a package."""

    framework: str
    content: bytes
    columns: tuple[MatrixColumn, ...]
    answer: Answer
    summary: BacktestModel
    files: PackedFiles | None = None
    partitions: Partitions | None = None


def train_fold(context: RunContext, elsewhere: RemoteStepRunner | None = None) -> FoldModel:
    """Runs a model's steps on a frame that has only the rows known at the fold's date."""
    model, stepper = context.model, Stepper(context, elsewhere=elsewhere)
    stepper.run_until("train")
    dataset, fitted = stepper.outputs["prepare"].value, stepper.outputs["train"].value
    validation_rows = dataset.validate.table
    if model.refits_all:
        stepper = prepare_refit(stepper)
        stepper.run_until("train")
        dataset, fitted = stepper.outputs["prepare"].value, stepper.outputs["train"].value
    training_tables = [dataset.train.table, *([validation_rows] if model.refit is True else [])]
    framework, content = fitted.framework, fitted.model
    columns, answer = dataset.columns, dataset.answer
    # Packaging takes about as long as training, and changes nothing in a built-in model.
    if model.train or model.assemble:
        stepper.run_until("assemble")
        package = stepper.outputs["assemble"].value
        manifest = package.manifest
        framework, columns, answer = manifest.framework, manifest.columns, manifest.answer
        content = (package.path / FILES[framework]).read_bytes()
    encoding = to_canonical_json([*map(serialize_column, columns), answer.kind, *answer.names])
    own_models = fitted.partitions.models().values() if fitted.partitions else ()
    summary: BacktestModel = {
        "digest": hashlib.sha256(b"".join([encoding, content, *own_models])).hexdigest(),
        "train": describe_rows(training_tables, model.spine.time),
        "validate": describe_rows([validation_rows], model.spine.time),
        "rounds": fitted.best_round + 1,
    }
    return FoldModel(
        framework, content, tuple(columns), answer, summary, fitted.files, fitted.partitions
    )


@dataclass(frozen=True, slots=True, eq=False)
class Scorer:
    """A loaded fold model."""

    model: FoldModel
    plan: ServicePlan
    runtime: Runtime

    def accepts(self, rows: pa.Table) -> Mask:
        """Returns False for rows with a list longer than any in training, which serving rejects."""
        mask = np.ones(rows.num_rows, bool)
        for column in self.model.columns:
            if column.length and not column.expands_text and self.model.framework != "python":
                lists = compute_column(column.expr, output_types(self.plan), rows)
                mask &= np.asarray(lists.value_lengths().fill_null(0)) <= column.length
        return mask

    def predict(self, rows: pa.Table, items: pa.Table | None = None) -> Floats:
        """Scores rows. For retrieval, a score is the rank of the row's item among ``items``."""
        prepare = compiler_for(self.model.framework)(self.plan, self.model.columns)
        if items is not None:
            return ItemRankRuntime(self.runtime, prepare(items)).predict(prepare(rows))
        parts = row_slices(rows.num_rows, 4 * len(input_names(self.model.columns)))
        scores = np.concatenate([self.runtime.predict(prepare(rows[part])) for part in parts])
        self.model.answer.check(scores)
        return scores


@contextmanager
def open_scorer(model: FoldModel, plan: ServicePlan, parent: Path) -> Iterator[Scorer]:
    """Loads a model from a temporary folder in ``parent``."""
    with open_unpackaged(
        model.framework, model.content, model.partitions, model.columns, model.answer, parent
    ) as runtime:
        yield Scorer(model, plan, runtime)
