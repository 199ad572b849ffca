"""Imports an externally trained model file, so that it can be evaluated like any other model."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa

from tondo.features.errors import BadInput
from tondo.features.findings import Finding
from tondo.training.dataset import Dataset
from tondo.training.package import lightgbm_files, xgboost_files
from tondo.training.package.answer import Answer
from tondo.training.package.arrays import Floats, Matrix
from tondo.training.package.class_matching import (
    ClassMatch,
    ClassOptions,
    confirm_match,
    match_classes,
)
from tondo.training.package.columns import (
    MatrixColumn,
    as_float64,
    category_sizes,
    compile_table,
    input_names,
)
from tondo.training.package.file_columns import has_meaningful_names, join_names, tensor_columns
from tondo.training.package.fitted_types import FamilyRows, as_categories, as_numbers, as_type
from tondo.training.package.input_remarks import position_warning, unknown_categories_warning
from tondo.training.package.intake import (
    FRAMEWORK_BY_SUFFIX,
    ExternalModel,
    ImportSpec,
    ingest_model_file,
    read_input_names,
)
from tondo.training.package.mlflow import MlflowSettings
from tondo.training.package.output_matching import (
    OutputOptions,
    check_positive_output,
    describe_served_outputs,
    levels_warning,
)
from tondo.training.package.own_code.independence import check_independence
from tondo.training.package.runtimes import Runtime, open_runtime, temporary_model
from tondo.training.package.structure import read_booster
from tondo.training.trainers.port import FittedModel

MEDIAN = "median"
_COMPARED_ROWS, _MIXED_ROWS = 200, 8
_MISSING_STRINGS = ("nan", "None", "<NA>")
"""The category names that skl2onnx uses for missing strings."""


@dataclass(frozen=True, slots=True, eq=False)
class ImportOptions:
    """Options for importing a model.

    ``fill`` replaces missing values. It is a number, or "median" for the training median.
    """

    fill: str = ""
    classes: ClassOptions = field(default_factory=ClassOptions)
    logged: MlflowSettings = field(default_factory=MlflowSettings)
    outputs: OutputOptions = field(default_factory=OutputOptions)


@dataclass(frozen=True, slots=True, eq=False)
class _ModelFileInfo:
    """The input columns, metadata and remarks extracted from a model file."""

    columns: tuple[MatrixColumn, ...]
    remarks: Sequence[Finding | None] = ()
    missing_texts: dict[str, str] | None = None
    whole_numbers: Sequence[int] = ()
    best_round: str | None = None
    levels: Sequence[float] = ()


def family_rows(dataset: Dataset) -> FamilyRows:
    """Concatenates the rows of all dataset splits."""
    return FamilyRows(dataset.plan, pa.concat_tables(s.table for s in dataset.splits().values()))


def import_native_model(
    file: Path,
    dataset: Dataset,
    options: ImportOptions,
    *,
    classes: Sequence[Any] = (),
    load: Callable[[Path, ImportSpec], ExternalModel] = ingest_model_file,
) -> FittedModel:
    """Imports a model file whose inputs are the dataset's columns.

    Check the file with ``read_file_inputs`` first. ``classes`` are the source estimator's classes,
    if known. Raises BadInput if the model does not match the family, or DamagedData if the file is
    corrupt.
    """
    kind, answer, rows = (
        FRAMEWORK_BY_SUFFIX[file.suffix.lower()],
        dataset.answer,
        family_rows(dataset),
    )
    info = _READERS[kind](file, dataset, rows)
    columns = info.columns
    order_remark = None if options.logged.columns else _order_remark(file, dataset)
    outputs: Sequence[str] = ()
    if kind == "onnx":
        from tondo.training.package.onnx_models import select_served_outputs, served_classes

        content = file.read_bytes()
        outputs = select_served_outputs(content, answer, options.outputs)
        classes = served_classes(content, outputs, answer, options.outputs)
    class_match = match_classes(classes, answer, options.classes)
    if kind == "torch":
        class_match = _reject_reordering(class_match, answer)
    prepare = compile_table(dataset.plan, columns)
    strategy = options.fill or (MEDIAN if kind == "onnx" else "")
    spec = ImportSpec(
        columns=len(input_names(columns)),
        answer=answer,
        fill=_fill_values(strategy, prepare(dataset.train.table), info) if strategy else None,
        fills_as_needed=strategy != options.fill,
        categories=category_sizes(columns),
        classes=class_match.indexes if class_match else (),
        has_classes=bool(classes),
        missing_texts=info.missing_texts,
        rounds=options.logged.rounds,
        outputs=outputs,
    )
    model = load(file, spec)
    matrix, labels = prepare(dataset.validate.table), dataset.validate.label
    scores = _predict(model, answer, matrix)
    _check_independence(model, answer, matrix[:: max(1, len(matrix) // _COMPARED_ROWS)])
    if len(outputs) == 1 and class_match and not (classes or class_match.is_chosen or answer.names):
        hint = "Pass --positive-class 0 to invert this output (1 - p), or 1 to serve it unchanged."
        check_positive_output(outputs[0], options.outputs, scores, labels, hint)
    remarks = [order_remark, *info.remarks, confirm_match(class_match, answer, scores, labels)]
    if kind in ("lightgbm", "xgboost"):
        remarks += [
            unknown_categories_warning(c, c.categories, rows) for c in columns if c.categories
        ]
    if len(outputs) > 1 and class_match:
        outputs = [outputs[index] for index in class_match.indexes]
    if not options.logged.outputs:  # signature outputs are matched later
        remarks.extend(describe_served_outputs(outputs, answer))
    if not info.levels:
        remarks.append(levels_warning(options.logged.outputs or outputs, answer))
    if info.best_round is not None and spec.rounds is None:
        remarks.append(
            Finding(
                "served-outputs",
                f"the model stopped early and uses only the rounds up to {info.best_round}",
                "To use all rounds, as Booster.predict does, save it with joblib",
            )
        )
    if spec.fills_as_needed:
        remarks.append(_imputation_remark(model, columns))
    return FittedModel(model.content, 0, {}, 0.0, kind, "", columns=columns).with_remarks(*remarks)


def _imputation_remark(model: ExternalModel, columns: Sequence[MatrixColumn]) -> Finding | None:
    from tondo.training.package.onnx_models import read_fill_values

    pairs = zip(input_names(columns), read_fill_values(model.content), strict=False)
    return median_remark("it", [name for name, value in pairs if not np.isnan(value)])


def _order_remark(file: Path, dataset: Dataset) -> Finding | None:
    """Returns a warning if the model's inputs are matched by position, otherwise None."""
    names, tensor_name, columns = read_input_names(file), "", dataset.columns
    if not names and FRAMEWORK_BY_SUFFIX[file.suffix.lower()] == "onnx":
        from tondo.training.package.onnx_inputs import single_input_name

        tensor_name = single_input_name(file.read_bytes())
        names = tensor_columns(tensor_name, len(input_names(columns)), columns)
    return (
        None
        if has_meaningful_names(names, columns)
        else position_warning(dataset.plan, columns, tensor_name)
    )


def median_remark(model: str, imputed_columns: Collection[str]) -> Finding | None:
    """Returns a remark listing the median-imputed columns, or None if there are none."""
    remark = Finding(
        "input-values",
        f"{model} cannot predict without {', '.join(imputed_columns)}: missing values are "
        "replaced with the median of the training rows",
    )
    return remark if imputed_columns else None


def _reject_reordering(match: ClassMatch | None, answer: Answer) -> ClassMatch | None:
    if match and match.indexes != (tuple(range(len(answer.names))) or (1,)):
        raise BadInput(
            "the classes of a PyTorch file cannot be reordered",
            "Export the network as ONNX, and import the ONNX file with the same options.",
        )
    return match


@contextmanager
def _open_model(model: ExternalModel, answer: Answer) -> Iterator[Runtime]:
    with temporary_model(model.framework, model.content) as file:
        yield open_runtime(model.framework, file.parent, answer)


def _predict(model: ExternalModel, answer: Answer, matrix: Matrix) -> Floats:
    with _open_model(model, answer) as runtime:
        return runtime.predict(matrix)


def _check_independence(model: ExternalModel, answer: Answer, rows: Matrix) -> None:
    with _open_model(model, answer) as runtime:
        if model.framework == "onnx":
            _allow_mixing(runtime, model, rows[:_MIXED_ROWS])
        try:
            check_independence(runtime, rows, runtime.predict(rows))
        except BadInput as error:
            raise BadInput(
                error.what,
                "Export the model in evaluation mode, with constants instead of batch statistics.",
            ) from None


def _allow_mixing(runtime: Runtime, model: ExternalModel, rows: Matrix) -> None:
    """Makes an ONNX runtime score batches, although it is not proven to keep their rows apart.

    Served row by row, a model that uses batch statistics would not predict what its author saw.
    Dynamic quantization is no such case: the batch affects only how it rounds.
    """
    from tondo.training.package.runtimes.onnx import OnnxSession

    is_quantized = b"DynamicQuantizeLinear" in model.content
    if isinstance(runtime, OnnxSession) and runtime.rows_per_call == 1 and not is_quantized:
        runtime.rows_per_call = len(rows)
        with suppress(Exception):
            if len(runtime.predict(rows)) == len(rows):
                return
        runtime.rows_per_call = 1  # it was exported for a single row


def _columns_by_input(columns: Sequence[MatrixColumn]) -> list[MatrixColumn]:
    """Returns the column for each model input. A list column spans several inputs."""
    return [column for column in columns for _ in input_names([column])]


def _convert_columns(
    columns: Sequence[MatrixColumn], categories: dict[int, list[Any]], rows: FamilyRows
) -> tuple[MatrixColumn, ...]:
    """Casts the inputs listed in ``categories`` to categories and all others to numbers."""
    inputs = _columns_by_input(columns)
    categories_by_name = {inputs[index].name: values for index, values in categories.items()}
    return tuple(
        as_categories(column, categories_by_name[column.name], rows)
        if column.name in categories_by_name
        else as_numbers(column, rows)
        for column in columns
    )


def _check_input_count(count: int, columns: Sequence[MatrixColumn]) -> None:
    names = input_names(columns)
    if count != len(names):
        raise BadInput(
            f"the model reads {count} columns, but the family has {len(names)}: "
            f"{join_names(names)}",
            "Declare the model's inputs, in order, with columns= in model.py.",
        )


def check_quantile_levels(levels: Sequence[float], answer: Answer) -> None:
    """Raises BadInput if the model's quantile levels differ from the family's."""
    family_levels = [float(name) for name in answer.names] if answer.kind == "quantiles" else []
    if levels and family_levels and np.round(sorted(levels), 6).tolist() != sorted(family_levels):
        raise BadInput(
            f"the model predicts the quantiles {join_names(f'{level:g}' for level in levels)}, but "
            f"the family has {join_names(answer.names)}",
            "Set quantiles= in model.py to match the model.",
        )


def _read_xgboost(file: Path, dataset: Dataset, rows: FamilyRows) -> _ModelFileInfo:
    learner, inputs = read_booster(file)["learner"], _columns_by_input(dataset.columns)
    _check_input_count(int(learner["learner_model_param"]["num_feature"]), dataset.columns)
    levels = xgboost_files.quantile_levels(learner)
    check_quantile_levels(levels, dataset.answer)
    categories = xgboost_files.stored_categories(
        learner, lambda index: rows.distinct_values(inputs[index])
    )
    attributes = learner.get("attributes", {})
    best_iteration = None if "scikit_learn" in attributes else attributes.get("best_iteration")
    return _ModelFileInfo(
        _convert_columns(dataset.columns, categories, rows),
        best_round=best_iteration,
        levels=levels,
    )


def _read_lightgbm(file: Path, dataset: Dataset, rows: FamilyRows) -> _ModelFileInfo:
    text = file.read_text("utf-8")
    for objective in lightgbm_files.read_field(text, "objective")[:1]:
        lightgbm_files.check_objective(objective, dataset.answer)
    _check_input_count(len(lightgbm_files.read_field(text, "feature_names")), dataset.columns)
    levels = lightgbm_files.quantile_levels(text)
    check_quantile_levels(levels, dataset.answer)
    categories = lightgbm_files.stored_categories(text, _columns_by_input(dataset.columns), rows)
    columns = _convert_columns(dataset.columns, categories, rows)
    return _ModelFileInfo(as_float64(columns), levels=levels)


def _read_onnx(file: Path, dataset: Dataset, rows: FamilyRows) -> _ModelFileInfo:
    from tondo.training.package.onnx_inputs import (
        UNSEEN_CATEGORY,
        imputes_empty_strings,
        input_columns,
    )

    content, family_columns = file.read_bytes(), _columns_by_input(dataset.columns)
    inputs = input_columns(content, len(family_columns))
    _check_input_count(len(inputs), dataset.columns)
    integer_inputs = [index for index, spec in enumerate(inputs) if spec.is_integral]
    via = "float64" if any(spec.needs_float64 for spec in inputs) else "float32"
    columns, missing_strings, remarks = {}, {}, []
    for spec, column in zip(inputs, family_columns, strict=True):
        if spec.is_float32:
            columns[column.name] = as_numbers(column, rows)
            continue
        if spec.texts is None:
            if column.name not in columns:  # a list fills several inputs
                columns[column.name] = as_type(
                    column, spec.dtype, rows, via=via, allows_rounding=bool(spec.read_as)
                )
            continue
        distinct_values = set(rows.distinct_values(column))
        names = [
            name for name in _MISSING_STRINGS if name in spec.texts and name not in distinct_values
        ]
        converted_column = as_categories(column, spec.texts, rows)
        columns[column.name] = replace(
            converted_column, categories=(*(converted_column.categories or ()), spec.categories[-1])
        )
        if len(spec.texts) > 1:  # a comparison with one string is a flag, which may well be rare
            remarks.append(
                unknown_categories_warning(
                    converted_column, converted_column.categories or (), rows
                )
            )
        if names:
            missing_strings[spec.name] = names[0]
            remarks.append(
                Finding(
                    "input-values",
                    f"missing {spec.name} values are treated as category {names[0]!r}",
                )
            )
        elif "" in spec.texts and imputes_empty_strings(content):
            remarks.append(
                Finding("input-values", f"missing {spec.name} values are treated as empty strings")
            )
        elif "" in spec.texts:
            missing_strings[spec.name] = UNSEEN_CATEGORY
    if names := [spec.name for spec in inputs if spec.texts is None and spec.dtype == "float16"]:
        message = f"float16 inputs are rounded to about three digits: {join_names(names)}"
        remarks.append(Finding("precision-loss", message))
    converted = tuple(columns.values())
    return _ModelFileInfo(
        as_float64(converted) if via == "float64" else converted,
        remarks,
        missing_strings,
        integer_inputs,
    )


def _read_torch(file: Path, dataset: Dataset, rows: FamilyRows) -> _ModelFileInfo:
    categorical_names = [column.name for column in dataset.columns if column.categories is not None]
    remark = Finding(
        "input-values",
        f"the file does not list the categories of {join_names(categorical_names)}, so they are "
        "numbered by their frequency in the family's training rows; the model must have been "
        "trained on the same rows",
    )
    return _ModelFileInfo(dataset.columns, [remark] if categorical_names else [])


_READERS = {
    "lightgbm": _read_lightgbm,
    "onnx": _read_onnx,
    "torch": _read_torch,
    "xgboost": _read_xgboost,
}


def _check_fill(value: float, column: MatrixColumn) -> None:
    if column.conversion is None:
        return
    try:
        column.conversion.check(column.name, [value])
    except BadInput:
        raise BadInput(
            f"--fill {value:g} is not valid for {column.name}, which the model reads as "
            f"{column.conversion.dtype}",
            "Pass --fill median or --fill 0.",
        ) from None


def _fill_values(strategy: str, rows: Matrix, info: _ModelFileInfo) -> tuple[float, ...]:
    """Returns each input's fill value. The median of an all-missing column is 0."""
    if strategy == MEDIAN:
        valid_values = (column[~np.isnan(column)] for column in rows.T)
        values = [float(np.median(array)) if array.size else 0.0 for array in valid_values]
    else:
        try:
            values = np.asarray_chkfinite([float(strategy)] * rows.shape[1]).tolist()
        except ValueError:
            message = f"--fill={strategy} must be a number or median"
            raise BadInput(message, "Pass --fill median or --fill 0.") from None
        for column in info.columns:
            _check_fill(float(strategy), column)
    for index in info.whole_numbers:
        values[index] = float(np.trunc(values[index]))
    # A missing string has the code after the last category.
    sizes = category_sizes(info.columns)
    return tuple(float(size) or value for size, value in zip(sizes, values, strict=True))
