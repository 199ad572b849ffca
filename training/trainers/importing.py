"""Imports a model file of any supported format and matches its outputs to the family's."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from tondo.features.errors import BadInput
from tondo.training.dataset import Dataset
from tondo.training.package.mlflow import ARCHIVE_SUFFIX
from tondo.training.package.output_matching import (
    OutputOptions,
    are_numbered,
    describe_served_outputs,
)
from tondo.training.trainers.estimators.pickled import import_pickle, is_pickle
from tondo.training.trainers.estimators.saved import lacks_signature
from tondo.training.trainers.named_outputs import (
    reorder_targets,
    select_output_columns,
    signature_order,
)
from tondo.training.trainers.native_import import ImportOptions, import_native_model
from tondo.training.trainers.port import FittedModel


def import_model_file(file: Path, dataset: Dataset, options: ImportOptions) -> FittedModel:
    """Imports a model file. Raises BadInput or DamagedData if it does not match the family."""
    if file.suffix == ARCHIVE_SUFFIX:
        fitted_model = import_pickle(file, dataset, options)
        return select_output_columns(
            fitted_model,
            dataset,
            options.outputs,
            options.classes,
            lacks_signature=lacks_signature(file),
        )
    load, answer = import_pickle if is_pickle(file) else import_native_model, dataset.answer
    names = () if are_numbered(options.logged.outputs) else options.logged.outputs
    is_onnx, has_classes = file.suffix.lower() == ".onnx", answer.kind in ("probability", "classes")
    if is_onnx and _has_multiple_outputs(file):
        names = ()  # the graph names its own outputs
    if options.outputs.chosen and not is_onnx and (has_classes or not names):
        hint = " Choose classes with --positive-class or --classes." if has_classes else ""
        message = f"{file.name} does not support output selection"
        raise BadInput(message, f"Remove --model-output.{hint}")
    if not (indexes := signature_order(names, answer, options.outputs)):
        return load(file, dataset, replace(options, logged=replace(options.logged, outputs=())))
    class_options = replace(options.classes, signed=indexes if len(names) > 1 else ())
    fitted_model = load(
        file, dataset, replace(options, classes=class_options, outputs=OutputOptions())
    )
    if has_classes:  # the model's own classes take precedence
        return fitted_model
    if answer.kind == "values":
        fitted_model = reorder_targets(fitted_model, indexes)
    remarks = describe_served_outputs([names[index] for index in indexes], answer)
    return fitted_model.with_remarks(*remarks)


def _has_multiple_outputs(file: Path) -> bool:
    from tondo.training.package.onnx_models import output_names

    return len(output_names(file.read_bytes())) > 1
