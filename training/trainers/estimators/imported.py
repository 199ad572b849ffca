"""Imports an externally fitted estimator. Runs in the process that unpickled it."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING, Any

import numpy as np

from tondo.features.errors import BadInput
from tondo.features.findings import Finding
from tondo.training.package import lightgbm_files
from tondo.training.package.class_matching import confirm_match, match_classes
from tondo.training.package.columns import MatrixColumn, compile_table
from tondo.training.package.file_columns import has_meaningful_names, match_columns
from tondo.training.package.fitted_types import as_numbers
from tondo.training.package.input_remarks import position_warning
from tondo.training.package.intake import (
    FRAMEWORK_BY_SUFFIX,
    ExternalModel,
    ImportSpec,
    verify_model_file,
)
from tondo.training.package.lightgbm_files import check_objective
from tondo.training.package.mlflow import MlflowSettings
from tondo.training.package.output_matching import describe_served_outputs, levels_warning
from tondo.training.package.own_code.values import column_kinds
from tondo.training.package.parity import FLOAT32_TOLERANCE, max_score_difference
from tondo.training.trainers.estimators.forms import (
    encoder_categories,
    infer_input_forms,
    quantile_levels,
    serialize_lightgbm,
    xgboost_booster,
)
from tondo.training.trainers.estimators.opaque import conversion_blocker, find_custom_code
from tondo.training.trainers.estimators.readers import (
    InputStep,
    estimator_feature_names,
    find_input_steps,
    used_column_names,
)
from tondo.training.trainers.estimators.reference import ReferenceEstimator
from tondo.training.trainers.estimators.value_formats import input_format_remarks
from tondo.training.trainers.native_import import (
    MEDIAN,
    ImportOptions,
    check_quantile_levels,
    family_rows,
    import_native_model,
)
from tondo.training.trainers.port import FittedModel
from tondo.training.trainers.sklearn import EstimatorUsage, check_probabilities, convert_estimator

if TYPE_CHECKING:
    from tondo.training.dataset import Dataset


def import_estimator(estimator: Any, dataset: Dataset, options: ImportOptions) -> FittedModel:
    """Imports an estimator or booster. Raises BadInput if it does not match the family."""
    library, is_booster = InputStep(estimator, ()).library, type(estimator).__name__ == "Booster"
    _check_method(options.logged.method, dataset)
    levels = quantile_levels(estimator) if dataset.answer.kind == "quantiles" else []
    check_quantile_levels(levels, dataset.answer)
    names = estimator_feature_names(estimator)
    names = names if has_meaningful_names(names, dataset.inputs) else []
    used_columns = used_column_names(estimator, names) if names else []
    is_array = not names and _expects_object_array(estimator, dataset)
    if is_array:
        names = used_columns = [column.name for column in dataset.columns]
    dataset = select_inputs(dataset, used_columns, _input_count(estimator))
    if is_booster and library == "xgboost":  # a raw booster cannot read data frames
        if reason := conversion_blocker(estimator, {}):
            raise BadInput(reason, "Wrap the model in a custom class (see custom_model).")
        return _to_native_model(estimator, library, dataset, options, ())
    if library == "lightgbm":
        settings = estimator.params if is_booster else vars(estimator)
        check_objective(settings.get("objective"), dataset.answer)
    classes = _estimator_classes(estimator, dataset, is_booster=is_booster)
    class_match = match_classes(classes, dataset.answer, options.classes)
    input_steps = find_input_steps(estimator, names or [column.name for column in dataset.inputs])
    dtype = "object" if is_array else "float64"
    usage = EstimatorUsage(
        bool(names), class_match.indexes if class_match else None, input_steps, dtype=dtype
    )
    to_native = partial(_to_native_model, estimator, library, dataset, options, classes)
    remarks: list[Finding | None] = []
    if names:
        forms = infer_input_forms(
            input_steps, dataset.inputs, family_rows(dataset), options.logged.types
        )
        dataset, remarks = replace(dataset, inputs=forms.columns), [*forms.remarks]
        usage = replace(usage, forms=forms.by_name)
    if (is_array or not names) and not options.logged.columns:
        remarks.append(position_warning(dataset.plan, dataset.inputs))
    is_native = library in ("lightgbm", "xgboost")
    fitted_model = convert_estimator(estimator, dataset, usage, to_native if is_native else None)
    assert fitted_model.expected is not None
    if names and fitted_model.framework == "python":
        remarks += _probe_inputs(estimator, dataset, fitted_model, usage, options)
    remarks.append(
        confirm_match(class_match, dataset.answer, fitted_model.expected, dataset.validate.label)
    )
    if not options.logged.outputs:  # signature outputs are matched later
        remarks.extend(describe_served_outputs((), dataset.answer))
    if not levels:
        remarks.append(levels_warning(options.logged.outputs, dataset.answer))
    if options.fill not in ("", MEDIAN):
        remarks.append(
            Finding(
                "ignored-option",
                f"--fill {options.fill} has no effect: it applies only to ONNX files",
                subject="--fill",
            )
        )
    return fitted_model.with_remarks(*remarks)


def _probe_inputs(
    estimator: Any,
    dataset: Dataset,
    fitted_model: FittedModel,
    usage: EstimatorUsage,
    options: ImportOptions,
) -> Iterator[Finding]:
    """Checks that an estimator which is served as Python understands the values that it gets."""
    _check_integers(estimator, replace(dataset, inputs=fitted_model.columns), usage, options.logged)
    if next(find_custom_code(estimator), None) is not None:
        encoded_columns = {name for name, form in usage.forms.items() if "texts" in form}
        encoded_columns.update(encoder_categories(usage.readers))
        reference = _reference_estimator(estimator, usage)
        yield from input_format_remarks(reference, dataset, fitted_model.columns, encoded_columns)


def _check_method(method: str, dataset: Dataset) -> None:
    """Raises BadInput if a non-classifier's MLflow prediction method is not ``predict``."""
    if method != "predict" and dataset.answer.kind not in ("probability", "classes"):
        raise BadInput(
            f"MLflow calls the model's {method} method, but the family's output kind is "
            f"{dataset.answer.kind}",
            "Set answer= in model.py to 'probability' or 'classes', or log the model with "
            "pyfunc_predict_fn='predict'.",
        )


def _check_integers(
    estimator: Any, dataset: Dataset, usage: EstimatorUsage, mlflow_settings: MlflowSettings
) -> None:
    """Raises BadInput if passing floats for MLflow integer columns changes the predictions."""
    rows = dataset.float_frame("validate")
    int_columns = [name for name in rows if mlflow_settings.types.get(name) in ("integer", "long")]
    float_columns = [
        name for name in int_columns if name not in usage.forms and rows[name].dtype.kind == "f"
    ]
    rows = rows[(rows[float_columns] % 1 == 0).all(axis=1)].reset_index(drop=True)
    if not float_columns or rows.empty:
        return
    reference = _reference_estimator(estimator, usage)
    expected_scores = reference.answers(rows.astype(dict.fromkeys(float_columns, "int64")))
    if max_score_difference(expected_scores, reference.answers(rows)) > FLOAT32_TOLERANCE:
        raise BadInput(
            f"the model's signature declares {', '.join(float_columns)} as integers, and its "
            "predictions change when the family passes floats",
            "Declare these features as integers, or use doubles in the MLflow signature.",
        )


def _reference_estimator(estimator: Any, usage: EstimatorUsage) -> ReferenceEstimator:
    """Wraps an estimator with named columns as a reference for comparisons."""
    classes = None if usage.classes is None else list(usage.classes)
    spec = {"classes": classes, "codes": None, "dtype": usage.dtype, "forms": usage.forms}
    return ReferenceEstimator(estimator, spec)


def select_inputs(dataset: Dataset, names: Sequence[str], count: int | None) -> Dataset:
    """Selects input columns by name, or expects ``count`` numeric columns if ``names`` is empty."""
    return _select_by_name(dataset, names) if names else _select_numeric(dataset, count)


def _select_by_name(dataset: Dataset, names: Sequence[str]) -> Dataset:
    """Selects the inputs that an estimator reads, renamed to match the estimator."""
    inputs = zip(match_columns(names, (), dataset.inputs), names, strict=True)
    return replace(dataset, inputs=tuple(replace(column, name=name) for column, name in inputs))


def _select_numeric(dataset: Dataset, count: int | None) -> Dataset:
    """Selects the numeric columns, for a model that reads its inputs by position."""
    kinds = column_kinds(dataset.plan, dataset.columns)
    columns = tuple(c for c in dataset.columns if kinds[c.name] == "number")
    if count == len(kinds) != len(columns) and "list" not in kinds.values():
        columns = tuple(as_numbers(column, family_rows(dataset)) for column in dataset.columns)
    if count not in (None, len(columns)) or not columns:
        column_names = ", ".join(column.name for column in columns)
        raise BadInput(
            f"the model reads {count or 'its'} columns by position, but the family has "
            f"{len(columns)} numeric columns: {column_names}",
            "Fit the model on a data frame, or declare its columns in model.py in training order.",
        )
    return replace(_with_columns(dataset, columns), inputs=columns)


def _with_columns(dataset: Dataset, columns: Sequence[MatrixColumn]) -> Dataset:
    prepare = compile_table(dataset.plan, columns)
    return dataset.reading(columns, lambda split: prepare(split.table))


def _expects_object_array(estimator: Any, dataset: Dataset) -> bool:
    """Whether the estimator was fitted on an unnamed array of all columns, including strings."""
    names = [column.name for column in dataset.columns]
    categories = encoder_categories(find_input_steps(estimator, names)).values()
    has_strings = any(isinstance(value, str) for values in categories for value in values)
    return has_strings and _input_count(estimator) == len(names)


def _input_count(estimator: Any) -> int | None:
    for method in ("num_feature", "num_features"):  # LightGBM and XGBoost boosters
        if hasattr(estimator, method):
            return int(getattr(estimator, method)())
    # CatBoost reports 0 after unpickling.
    return (
        getattr(estimator, "n_features_in_", None)
        or len(estimator_feature_names(estimator))
        or None
    )


def _estimator_classes(estimator: Any, dataset: Dataset, *, is_booster: bool) -> list[Any]:
    """Returns the estimator's classes. Raises BadInput if required probabilities are missing."""
    if dataset.answer.kind not in ("probability", "classes"):
        return []
    if is_booster:
        text = serialize_lightgbm(estimator)
        if not lightgbm_files.read_field(text, "objective"):
            raise BadInput(
                "the model has a custom objective, so its scores are not probabilities",
                "Convert the scores to probabilities in a custom class (see custom_model).",
            )
        return list(range(max(2, estimator.num_model_per_iteration())))
    check_probabilities(estimator)
    classes = getattr(estimator, "classes_", ())
    if any(np.ndim(label) for label in classes):
        raise BadInput(
            "the model predicts several labels, but the family defines only one",
            "Wrap the model in a custom class that returns one label (see custom_model).",
        )
    return [label.item() if isinstance(label, np.generic) else label for label in classes]


def _to_native_model(
    model: Any, library: str, dataset: Dataset, options: ImportOptions, classes: Sequence[Any]
) -> FittedModel:
    """Converts a booster to its native format, for faster serving and exact explanations."""
    with TemporaryDirectory() as folder:
        if library == "lightgbm":
            file = Path(folder, "model.txt")
            file.write_text(serialize_lightgbm(model), "utf-8")
        else:
            file, booster = Path(folder, "model.ubj"), xgboost_booster(model).copy()
            booster.set_attr(scikit_learn="{}")
            if xgboost_booster(model) is model:  # unlike an estimator, it predicts with all rounds
                booster.set_attr(best_iteration=None)
            booster.save_model(file)
        dataset, options = replace(dataset, columns=dataset.inputs), replace(options, fill="")
        return import_native_model(file, dataset, options, classes=classes, load=load_in_process)


def load_in_process(file: Path, spec: ImportSpec) -> ExternalModel:
    """Loads and checks a model file in this process, which must already be a child process."""
    return ExternalModel(FRAMEWORK_BY_SUFFIX[file.suffix], verify_model_file(file, spec))
