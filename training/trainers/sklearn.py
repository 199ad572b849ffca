"""Trains a scikit-learn estimator or pipeline and converts it to a servable model."""

from __future__ import annotations

import inspect
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING, Any

import numpy as np
import orjson

from tondo.features.durations import SECOND
from tondo.features.errors import BadInput, DamagedData
from tondo.features.findings import Finding
from tondo.training.definition.argument_types import check_argument
from tondo.training.errors import TrainingError
from tondo.training.package.answer import Answer
from tondo.training.package.arrays import Floats
from tondo.training.package.columns import OTHER_CATEGORY, as_float64, category_codes, input_names
from tondo.training.package.failures import ENCODER_HINT
from tondo.training.package.fitted_types import FamilyRows
from tondo.training.package.output_matching import levels_warning
from tondo.training.package.own_code import estimator as served
from tondo.training.package.parity import FLOAT32_TOLERANCE, max_score_difference
from tondo.training.package.reasons import summarize_error
from tondo.training.trainers.estimators.devices import check_estimator_device
from tondo.training.trainers.estimators.dumping import dump_estimator
from tondo.training.trainers.estimators.forms import (
    InputForm,
    encoder_categories,
    quantile_levels,
    special_values,
    split_thresholds,
)
from tondo.training.trainers.estimators.graph import (
    NotConvertible,
    find_lookup_steps,
    numbers_to_graph,
    pipeline_to_graph,
)
from tondo.training.trainers.estimators.imputation import impute_missing, required_medians
from tondo.training.trainers.estimators.opaque import (
    conversion_blocker,
    find_parts,
    reason_to_store,
)
from tondo.training.trainers.estimators.probes import ProbedColumn
from tondo.training.trainers.estimators.readers import (
    InputStep,
    estimator_feature_names,
    find_input_steps,
)
from tondo.training.trainers.estimators.reference import (
    NoAnswer,
    ReferenceEstimator,
    verify_conversion,
)
from tondo.training.trainers.native_import import check_quantile_levels, median_remark
from tondo.training.trainers.own_code import pack_code
from tondo.training.trainers.port import FittedModel

if TYPE_CHECKING:
    from tondo.training.dataset import Dataset

_MEMORY_LIMIT_BYTES, _TIME_LIMIT = 4_000_000_000, 30 * SECOND
_MAX_CATEGORIES = 10_000
_SINGLE_ROW_CHECKS = 4
_IMPUTE_HINT = (
    "If inputs have missing values, impute them first: make_pipeline(SimpleImputer(), …)."
)


@dataclass(frozen=True, slots=True, eq=False)
class EstimatorUsage:
    """The calling convention of a fitted estimator.

    Attributes:
        is_named: Whether the estimator takes a data frame rather than a matrix.
        classes: The indexes of the probabilities to return; None if not a classifier.
        readers: The steps that read the input columns.
        forms: The data frame's column types.
        dtype: The matrix type. With "object", the data frame is passed as an array.
    """

    is_named: bool
    classes: Sequence[int] | None
    readers: Sequence[InputStep]
    forms: Mapping[str, InputForm] = field(default_factory=dict)
    dtype: str = "float32"


def fit_sklearn(estimator: Any, dataset: Dataset) -> FittedModel:
    """Trains a scikit-learn estimator. Return the result from a ``train`` step.

    The model is served as ONNX if that gives the same predictions, and otherwise by scikit-learn in
    a separate process. Raises TrainingError if training fails.

    Args:
        estimator: An estimator or pipeline. If it selects columns by name, it receives
            ``Dataset.frame``. Otherwise it receives a float32 matrix, with categories as
            integer codes and missing values as NaN.
        dataset: The dataset passed to the ``train`` step.
    """
    from tondo.training.dataset import Dataset
    from tondo.training.rows.training_rows import normalize_weights

    check_argument("fit_sklearn", "dataset", dataset, Dataset)
    if isinstance(estimator, type) or not hasattr(estimator, "fit"):
        raise BadInput(
            f"fit_sklearn: {estimator!r} is not an estimator",
            "Pass an instance, such as LogisticRegression().",
        )
    check_estimator_device(estimator)
    start_time, train_split, name = time.perf_counter(), dataset.train, type(estimator).__name__
    uses_names, answer = _selects_by_name(estimator), dataset.answer
    is_classifier = answer.kind in ("probability", "classes")
    rows = dataset.float_frame("train") if uses_names else train_split.matrix
    label = train_split.label.astype(np.int64) if is_classifier else train_split.label
    weight = normalize_weights(train_split.weight)
    options = {} if weight is None else {_weight_argument(estimator): weight}
    try:
        estimator.fit(rows, label, **options)
    except ValueError as error:
        raise TrainingError(
            f"{name} failed to train: {summarize_error(error)}", _IMPUTE_HINT
        ) from None
    if is_classifier:
        check_probabilities(estimator)
    classes = (range(len(answer.names)) or [1]) if is_classifier else None
    names = (
        (estimator_feature_names(estimator) or list(rows))
        if uses_names
        else input_names(dataset.columns)
    )
    model = convert_estimator(
        estimator, dataset, EstimatorUsage(uses_names, classes, find_input_steps(estimator, names))
    )
    model = model.with_remarks(_fitted_levels_remark(estimator, answer))
    return replace(model, seconds=time.perf_counter() - start_time)


def _weight_argument(estimator: Any) -> str:
    """Returns the argument of ``fit`` for row weights. Raises BadInput if there is none."""
    if steps := getattr(estimator, "steps", None):
        return f"{steps[-1][0]}__{_weight_argument(steps[-1][1])}"
    parameters = inspect.signature(estimator.fit).parameters.values()
    if any(each.name == "sample_weight" for each in parameters):
        return "sample_weight"
    # Searches and target transformers pass their other arguments on to the estimator in them.
    inner = getattr(estimator, "estimator", getattr(estimator, "regressor", None))
    if inner is not None and any(each.kind is each.VAR_KEYWORD for each in parameters):
        return _weight_argument(inner)
    raise BadInput(
        f"the rows have weights, but {type(estimator).__name__}.fit takes no sample_weight",
        "Choose an estimator that does, or remove Spine(weight=…).",
    )


def _fitted_levels_remark(estimator: Any, answer: Answer) -> Finding | None:
    """Returns a warning if the estimator's quantile levels are unknown or mismatched."""
    levels = quantile_levels(estimator) if answer.kind == "quantiles" else []
    try:
        check_quantile_levels(levels, answer)
    except BadInput as error:
        return Finding("assumed-outputs", error.what, error.hint)
    return None if levels else levels_warning((), answer)


def check_probabilities(estimator: Any) -> None:
    """Raises BadInput if an estimator cannot return probabilities."""
    if not hasattr(estimator, "predict_proba"):
        final_step = estimator.steps[-1][1] if hasattr(estimator, "steps") else estimator
        raise BadInput(
            f"the family predicts probabilities, but {type(final_step).__name__} has no "
            "predict_proba",
            "Wrap a classifier in CalibratedClassifierCV. For a regressor, set answer='value' in "
            "model.py.",
        )


def convert_estimator(
    estimator: Any,
    dataset: Dataset,
    usage: EstimatorUsage,
    to_native: Callable[[], FittedModel] | None = None,
) -> FittedModel:
    """Converts a fitted estimator to the fastest format that gives the same predictions.

    Tries the library's own format (through ``to_native``), then ONNX, then a pickle served in a
    separate process. Raises BadInput if the estimator cannot predict the family's rows.
    """
    import sklearn

    from tondo.training.trainers.estimators.thresholds import has_float64_trees

    if not usage.is_named:
        inputs = tuple(replace(column, length=None) for column in dataset.columns)
        dataset = replace(dataset, inputs=inputs)
    reference = ReferenceEstimator(estimator, _input_spec(dataset, usage))
    if medians := required_medians(dataset, reference, encoder_categories(usage.readers)):
        dataset = impute_missing(dataset, medians)
    expected_scores = _predict_split(reference, dataset, "validate")
    columns, failure_reason = _probe_columns(dataset, usage, medians), ""
    to_onnx: Callable[[], FittedModel] = partial(_export_onnx, estimator, dataset, usage, columns)
    converters = [to_native, to_onnx] if to_native else [to_onnx]
    if any(map(has_float64_trees, find_parts(estimator))):  # rounding may cross a threshold
        converters.append(partial(_export_onnx, estimator, dataset, usage, columns, is_exact=True))
    # A rebuild keeps an estimator in Python, even if later releases can convert it.
    for convert in () if reason_to_store("") else converters:
        try:
            fitted_model = convert()
            verify_conversion(fitted_model, reference, dataset, expected_scores, columns)
            # Check this last: the first failure reason is stored and affects the package digest.
            categorical_names = {
                column.name for column in fitted_model.columns if column.categories is not None
            }
            if blocker := conversion_blocker(
                estimator, find_lookup_steps(estimator, categorical_names)
            ):
                raise NotConvertible(blocker)
        except (BadInput, DamagedData) as error:
            failure_reason = failure_reason or error.what
        except MemoryError:
            raise
        except Exception as error:  # converters can raise anything; conversion is optional
            failure_reason = failure_reason or f"it cannot be converted: {summarize_error(error)}"
        else:
            break
    else:
        for split in ("train", "test"):
            _predict_split(reference, dataset, split)
        _check_batch_independence(reference, dataset, expected_scores)
        fitted_model = _pack_pickle(reference, dataset, failure_reason)
    fitted_model = fitted_model.with_remarks(
        median_remark(type(estimator).__name__, medians), _encoder_remark(usage.readers)
    )
    return replace(
        fitted_model,
        framework_version=f"scikit-learn {sklearn.__version__}",
        expected=expected_scores,
    )


def _encoder_remark(input_steps: Sequence[InputStep]) -> Finding | None:
    """Returns a warning about columns whose encoder rejects unseen categories, or None."""
    strict_encoders = [r for r in input_steps if getattr(r.step, "handle_unknown", "") == "error"]
    names = ", ".join(encoder_categories(strict_encoders))
    return (
        Finding(
            "input-values", f"unseen categories of {names} raise an error (handle_unknown='error')"
        )
        if names
        else None
    )


def _selects_by_name(estimator: Any) -> bool:
    """Whether the estimator selects columns by name."""
    if hasattr(estimator, "feature_names_in_"):
        return True
    components = (
        (estimator, *estimator.get_params().values()) if hasattr(estimator, "get_params") else ()
    )
    return any(
        callable(columns)
        or isinstance(columns, str)
        or (isinstance(columns, list | tuple) and any(isinstance(name, str) for name in columns))
        for component in components
        for _, _, columns in getattr(component, "transformers", None) or ()
    )


def _input_spec(dataset: Dataset, usage: EstimatorUsage) -> dict[str, Any]:
    """Serializes the calling convention for the model process."""
    codes_by_name = category_codes(dataset.columns)
    codes = {
        column.name: (codes_by_name.get(column.name), column.length) for column in dataset.columns
    }
    return {
        "classes": None if usage.classes is None else list(usage.classes),
        "codes": None if usage.is_named else codes,
        "dtype": usage.dtype,
        "forms": dict(usage.forms),
    }


def _predict_split(reference: ReferenceEstimator, dataset: Dataset, split: str) -> Floats:
    """Predicts a split. Raises BadInput unless every row gets a valid output for the family."""
    name, answer, rows = (
        type(reference.estimator).__name__,
        dataset.answer,
        dataset.float_frame(split),
    )
    try:
        scores = reference.answers(rows)
    except NoAnswer as error:
        is_unknown = "unknown categor" in error.what
        raise BadInput(
            f"{name} cannot predict the family's rows: {error.what}",
            ENCODER_HINT
            if is_unknown
            else "Use columns= in model.py to compute the inputs as in training, or "
            "prepare them in a custom class (see custom_model).",
        ) from error
    if scores.shape != answer.shape(len(rows)):
        raise BadInput(
            f"{name} returns {scores.size // len(rows)} values per row, but the output kind "
            f"{answer.kind} requires {len(answer.names) or 1}",
            "Set answer= in the family's model.py to match the model's output.",
        )
    if not np.isfinite(scores).all():
        raise BadInput(
            f"{name} returns NaN or infinity for some of the family's rows",
            "Check that the estimator handles missing values and the full range of each column.",
        )
    if problem := answer.validation_error(scores):
        raise BadInput(
            f"{name} does not return probabilities: {problem}",
            "For a one-vs-all model, refit with the objective multiclass. Otherwise convert its "
            "scores to probabilities in a custom class (see custom_model).",
        )
    return scores


def _check_batch_independence(
    reference: ReferenceEstimator, dataset: Dataset, batch_scores: Floats
) -> None:
    """Raises BadInput if a row's prediction differs between a single request and a batch."""
    rows = dataset.float_frame("validate")
    incomplete_rows = np.flatnonzero(rows.isna().any(axis=1))[:_SINGLE_ROW_CHECKS]
    for row in {*range(min(_SINGLE_ROW_CHECKS, len(rows))), *incomplete_rows.tolist()}:
        with suppress(NoAnswer):
            prediction = reference.answers(rows.iloc[[row]].reset_index(drop=True))
            if max_score_difference(batch_scores[row : row + 1], prediction) <= FLOAT32_TOLERANCE:
                continue
        raise BadInput(
            f"the output of {type(reference.estimator).__name__} for a row depends on the other "
            "rows in the batch, so online and batch predictions would differ",
            "Replace steps like get_dummies, cat.codes or fillna(mean) with fitted transformers: "
            "OneHotEncoder, OrdinalEncoder, SimpleImputer.",
        )


def _probe_columns(
    dataset: Dataset, usage: EstimatorUsage, imputed_names: Collection[str]
) -> dict[str, ProbedColumn]:
    """Returns the special values and thresholds to probe in each column."""
    rows = FamilyRows(dataset.plan, dataset.train.table)
    values_by_name, thresholds = special_values(usage.readers), split_thresholds(usage.readers)
    columns = {}
    for column in dataset.inputs:
        name, categories = column.name, usage.forms.get(column.name, {}).get("texts")
        values = categories or [*values_by_name.get(name, ()), *(column.categories or ())]
        dtype = rows.dtype(column)
        columns[name] = ProbedColumn(dtype, values, thresholds.get(name, ()), name in imputed_names)
    return columns


def _export_onnx(
    estimator: Any,
    dataset: Dataset,
    usage: EstimatorUsage,
    probe_columns: Mapping[str, ProbedColumn],
    is_exact: bool = False,
) -> FittedModel:
    from tondo.training.package.onnx_models import with_classes
    from tondo.training.trainers.estimators.thresholds import needs_float64

    columns = dataset.columns
    if usage.is_named:
        frame = dataset.float_frame("train")
        vocabularies = {
            name: _vocabulary(frame[name], probe_columns[name].known)
            for name in frame
            if frame[name].dtype.kind not in "fiub"
        }
        try:
            graph = pipeline_to_graph(
                estimator,
                frame,
                vocabularies,
                partial(served.typed, forms=usage.forms),
                is_exact=is_exact,
            )
        except NotConvertible:
            raise
        except Exception as error:  # its transformers, and ONNX's checker, can raise anything
            raise NotConvertible(f"it has no ONNX equivalent: {summarize_error(error)}") from error
        model, inputs = graph.model, {column.name: column for column in dataset.inputs}
        columns = tuple(
            replace(inputs[name], categories=None if labels is None else (*labels, OTHER_CATEGORY))
            for name, labels in graph.columns.items()
        )
    else:
        model = numbers_to_graph(estimator, len(input_names(columns)), is_exact=is_exact)
    if is_exact:
        columns = as_float64(columns)
    elif usage.dtype != "float32" and needs_float64(estimator, model):
        return _export_onnx(estimator, dataset, usage, probe_columns, is_exact=True)
    if usage.classes is not None:
        with suppress(AttributeError):  # without classes_, its scores stay in their order
            model = with_classes(model, usage.classes, len(estimator.classes_))
    return FittedModel(model, 0, {}, 0.0, "onnx", "", columns=columns)


def _vocabulary(values: Any, categories: Sequence[Any]) -> list[str]:
    """Returns the distinct strings in the training rows and the estimator's categories."""
    vocabulary = sorted({text for text in (*values, *categories) if isinstance(text, str)})
    if len(vocabulary) > _MAX_CATEGORIES or any(isinstance(value, list) for value in values[:1]):
        raise NotConvertible(f"{values.name} has too many texts, or lists")
    return vocabulary


def _pack_pickle(
    reference: ReferenceEstimator, dataset: Dataset, fallback_reason: str
) -> FittedModel:
    """Packages the estimator as a pickle, which only the model process loads."""
    import sklearn

    with TemporaryDirectory() as temp_dir:
        folder = Path(temp_dir)
        try:
            dump_estimator(reference.estimator, folder / served.FILE)
        except Exception as error:  # pickle raises whatever the objects raise
            raise TrainingError(
                f"{type(reference.estimator).__name__} cannot be saved: {summarize_error(error)}",
                "Move custom classes to a separate file, and use custom_model.",
            ) from error
        (folder / served.ABOUT).write_bytes(orjson.dumps(reference.about))
        spec = {
            "class": "estimator:Estimator",
            "memory": _MEMORY_LIMIT_BYTES,
            "paths": ["."],
            "requirements": [f"scikit-learn=={sklearn.__version__}"],
            "time_limit": _TIME_LIMIT,
            "why": reason_to_store(fallback_reason),
        }
        files = {name: folder / name for name in (served.FILE, served.ABOUT)}
        return pack_code(spec, dataset, {"estimator.py": Path(served.__file__)}, files)
