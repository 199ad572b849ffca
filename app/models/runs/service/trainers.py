"""Chooses a model's trainer: local, on the cluster, or a file import."""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import numpy as np

from tondo.app.installation.cluster import Cluster, connect
from tondo.app.installation.stores.installation import Installation
from tondo.app.models.runs.service.request import RunRequest
from tondo.app.times import format_time
from tondo.features.definitions.plan import ServicePlan
from tondo.features.errors import DamagedData
from tondo.features.findings import Finding
from tondo.features.language.expressions import col
from tondo.features.values.distinct import sorted_distinct
from tondo.training.canvas import CanvasModel
from tondo.training.definition.gpus import without_train_resources
from tondo.training.definition.metrics import not_loaded
from tondo.training.gates.import_leakage import CUTOFF_KEY, IMPORTED_KEY
from tondo.training.package import MatrixColumn, matrix_columns
from tondo.training.package.answer import SCALAR_KINDS, Answer
from tondo.training.package.columns import LIST_DTYPES, NUMERIC_DTYPES, STRING_DTYPE, output_types
from tondo.training.package.devices import CPU, GPU
from tondo.training.trainers.local import local_trainer
from tondo.training.trainers.port import FittedModel, Trainer
from tondo.training.trainers.resumable import ResumableTrainer

if TYPE_CHECKING:
    from tondo.training.dataset import Dataset
    from tondo.training.package.intake import FileInputs
    from tondo.training.package.mlflow import MlflowSettings
    from tondo.training.steps import RunContext
    from tondo.training.trainers.native_import import ImportOptions


def in_process_trainer(model: CanvasModel, *, has_gpu: bool = False) -> ResumableTrainer:
    """Returns an in-process trainer for the model's framework.

    It trains on a GPU if the model requests one, or if one is reserved for its process.
    """
    return local_trainer(model.framework, GPU if has_gpu or model.resources.gpus else CPU)


def check_local_gpu(model: CanvasModel) -> None:
    """Raises GpuRefused if the built-in train step needs a GPU that this machine lacks."""
    step_resources = model.step_resources.get("train", model.resources)
    if model.train is None and (model.resources.gpus or step_resources.gpus):
        in_process_trainer(model, has_gpu=True).select_device(model.parameters)


def create_trainer(
    platform: Installation, model: CanvasModel, cluster: Cluster | None, run_exchange: str = ""
) -> Trainer:
    """Returns a Ray trainer if a cluster is up, otherwise an in-process trainer."""
    if cluster is None:
        return in_process_trainer(model)
    from tondo.training.on_ray import RayTrainer

    connect(cluster)
    resources, exchange = model.resources, platform.exchange()
    return RayTrainer(
        f"{exchange}/checkpoints" if exchange else platform.home.training / "checkpoints",
        workers=resources.workers,
        cpus=resources.cpus,
        gpus=resources.gpus,
        gpu_type=resources.gpu_type,
        memory=resources.memory,
        labels=resources.labels,
        framework=model.framework,
        exchange=run_exchange,
    )


def create_baseline_trainer(
    platform: Installation, model: CanvasModel, cluster: Cluster | None
) -> Trainer:
    """Returns the trainer for baselines, which get a GPU if the model's own training has one."""
    step_resources = model.step_resources.get("train")
    # Without a cluster, a custom step can run on a machine that has no GPU.
    is_gpu_certain = cluster is not None or model.train is None
    if step_resources and step_resources.gpus and is_gpu_certain and not model.resources.gpus:
        resources = replace(
            step_resources,
            workers=1,
            time_limit=model.resources.time_limit,
            gpus=min(step_resources.gpus, 1),
        )
        model = replace(model, resources=resources)
    # A worker takes longer to start, but on a cluster only workers have a GPU.
    return create_trainer(platform, model, cluster if model.resources.gpus else None)


def with_import_step(
    model: CanvasModel, request: RunRequest, plan: ServicePlan, mlflow_settings: MlflowSettings
) -> CanvasModel:
    """Returns the model with a ``train`` step that imports the request's file.

    Raises BadInput or DamagedData if the file fails a check that needs no training data.
    """
    from tondo.training.package.class_matching import ClassOptions
    from tondo.training.package.intake import read_file_inputs
    from tondo.training.package.output_matching import OutputOptions
    from tondo.training.trainers.estimators.pickled import is_pickle
    from tondo.training.trainers.native_import import ImportOptions

    file, label = request.file, model.spine.labels().get("")
    assert file is not None
    class_options = ClassOptions(label, request.positive_class, tuple(request.classes))
    if not is_pickle(file):
        inputs = read_file_inputs(file)
        if mlflow_settings.columns:  # MLflow fills the tensor with these, whatever its name is
            inputs = replace(inputs, tensor="")
        model = with_file_inputs(file, inputs, model, plan)
    output_names = tuple(filter(None, map(str.strip, request.model_output.split(","))))
    output_options = OutputOptions(model.spine.labels(), output_names)
    options = ImportOptions(request.fill, class_options, mlflow_settings, output_options)
    return replace(without_train_resources(model), train=partial(_import_step, file, options))


def _import_step(
    file: Path, options: ImportOptions, context: RunContext, dataset: Dataset
) -> FittedModel:
    from tondo.training.rows.spine import invalid_label_error
    from tondo.training.trainers.importing import import_model_file

    labels = np.concatenate([split.label for split in dataset.splits().values()])
    if dataset.answer.kind == "probability" and not np.isin(labels, (0, 1)).all():
        raise invalid_label_error(context.model, sorted_distinct(labels).tolist())
    return import_model_file(file, dataset, options)


def with_unused_column_remark(
    model: CanvasModel, family: CanvasModel, plan: ServicePlan
) -> CanvasModel:
    """Wraps the ``train`` step to report the family's columns that the model does not read."""
    from tondo.training.package.file_columns import join_names, unused_columns

    train = model.train
    assert train is not None

    def train_and_report(context: RunContext, dataset: Dataset) -> FittedModel:
        fitted_model = train(context, dataset)
        names = [column.name for column in fitted_model.columns or dataset.columns]
        unused_names = unused_columns(names, _readable_columns(family, plan))
        unused_names = [name for name in unused_names if name not in family.left_out]
        remark = (
            Finding(
                "unused-columns",
                f"the model does not use these columns: {join_names(unused_names)}",
            )
            if unused_names
            else None
        )
        return fitted_model.with_remarks(remark)

    return replace(model, train=train_and_report)


def _readable_columns(model: CanvasModel, plan: ServicePlan) -> tuple[MatrixColumn, ...]:
    """Returns the model's declared columns, or else all service outputs of a supported type."""
    supported_dtypes = (*NUMERIC_DTYPES, *LIST_DTYPES, STRING_DTYPE)
    outputs = {
        name: col(name) for name, dtype in output_types(plan).items() if dtype in supported_dtypes
    }
    return matrix_columns(plan, outputs if model.columns is None else model.columns)


def with_file_inputs(
    file: Path, inputs: FileInputs, model: CanvasModel, plan: ServicePlan
) -> CanvasModel:
    """Aligns the model's columns with an imported file's inputs, matching by name if possible.

    Raises BadInput if the file requires a column that the family does not provide.
    """
    from tondo.training.package.file_columns import (
        has_meaningful_names,
        match_columns,
        tensor_columns,
    )

    columns = _readable_columns(model, plan)
    names = inputs.names or tensor_columns(inputs.tensor, inputs.count, columns)
    if not has_meaningful_names(names, columns):
        return _with_numeric_columns(file, inputs.count, model, plan)
    is_declared = model.columns is not None
    optional_columns = [
        column
        for column in columns
        if not is_declared and (column.length is not None or column.categories is not None)
    ]
    required_columns = [
        c for c in columns if c not in optional_columns and c.name not in model.left_out
    ]
    input_columns = match_columns(names, required_columns, optional_columns)
    return replace(model, columns={column.name: column.expr for column in input_columns})


def _with_numeric_columns(
    file: Path, count: int, model: CanvasModel, plan: ServicePlan
) -> CanvasModel:
    """Infers a file's input columns when its family declares none.

    Uses all numeric columns, plus numeric lists unless the file was trained without them. Strings
    are excluded because their encoding is internal. ``count`` is the file's input count, or 0.
    """
    from tondo.training.package.intake import ImportSpec, ingest_model_file

    if model.columns is not None:
        return model
    columns = matrix_columns(plan)
    all_columns = {column.name: column.expr for column in columns}
    scalars = {column.name: column.expr for column in columns if column.length is None}
    if count:
        return replace(model, columns=scalars if count == len(scalars) else all_columns)
    if len(scalars) in (0, len(columns)) or model.answer_kind not in SCALAR_KINDS:
        return replace(model, columns=all_columns)
    try:
        ingest_model_file(file, ImportSpec(len(scalars), Answer(model.answer_kind)))
    except DamagedData:
        return replace(model, columns=all_columns)
    return replace(model, columns=scalars)


def with_import_metadata(
    model: CanvasModel, file: Path, training_cutoff: int | None
) -> CanvasModel:
    """Returns a copy of the model with import metadata, and without what only a training uses."""
    parameters = {"objective": model.objective, IMPORTED_KEY: file.name}
    if training_cutoff is not None:
        parameters[CUTOFF_KEY] = format_time(training_cutoff)
    refit = False if model.refits_all else model.refit
    return replace(
        model,
        parameters=parameters,
        baselines=(),
        refit=refit,
        start_from="",
        partition_by="",
        min_rows=None,
        module=None,
        loss=None,
        encodings={},
        train=model.train or not_loaded,  # outputs of different kinds need a module or a step
    )
