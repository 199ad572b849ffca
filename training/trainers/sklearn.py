"""Trains a scikit-learn estimator or pipeline, and makes a model of it."""

from __future__ import annotations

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
from tondo.training.argument_types import check_argument
from tondo.training.errors import TrainingError
from tondo.training.package.answer import Answer
from tondo.training.package.arrays import Floats
from tondo.training.package.columns import OTHER, category_codes, input_names
from tondo.training.package.failures import ENCODER_HINT
from tondo.training.package.fitted_types import FamilyRows
from tondo.training.package.output_matching import levels_remark
from tondo.training.package.own_code import estimator as served
from tondo.training.package.parity import FLOAT32_TOLERANCE, difference
from tondo.training.package.reasons import reason
from tondo.training.trainers.estimators.dumping import dump_estimator
from tondo.training.trainers.estimators.forms import (
    Form,
    encoder_categories,
    notable_values,
    quantile_levels,
    split_thresholds,
)
from tondo.training.trainers.estimators.gaps import filled, needed_numbers
from tondo.training.trainers.estimators.graph import NotConvertible, converted, graph_of, text_steps
from tondo.training.trainers.estimators.opaque import why_opaque
from tondo.training.trainers.estimators.probes import ProbedColumn
from tondo.training.trainers.estimators.readers import Reader, input_names_of, readers_of
from tondo.training.trainers.estimators.reference import NoAnswer, Reference, check_equal
from tondo.training.trainers.given import check_levels, median_remark
from tondo.training.trainers.own_code import packed_code
from tondo.training.trainers.port import FittedModel

if TYPE_CHECKING:
    from tondo.training.dataset import Dataset

_MEMORY, _TIME_LIMIT = 4_000_000_000, 30 * SECOND
_MOST_TEXTS = 10_000
_SINGLE_ROWS = 4
_HINT = "If inputs have missing values, replace them first: make_pipeline(SimpleImputer(), …)."


@dataclass(frozen=True, slots=True, eq=False)
class Usage:
    """How to call a fitted estimator.

    It reads a data frame if it ``is_named``, whose columns have these ``forms``, and otherwise a
    matrix of ``dtype``. With the dtype "object", it reads the frame as an array.
    ``classes`` are the indexes of the probabilities that the family returns,
    None for other answers. ``readers`` are its parts that get the columns.
    """

    is_named: bool
    classes: Sequence[int] | None
    readers: Sequence[Reader]
    forms: Mapping[str, Form] = field(default_factory=dict)
    dtype: str = "float32"


def fit_sklearn(estimator: Any, dataset: Dataset) -> FittedModel:
    """Trains an estimator on the training rows, for use as the ``train`` step of a model.

    If it selects columns by name, it gets the data frame of ``Dataset.frame``. Otherwise it gets
    the model's inputs as a float32 matrix, with NaN for missing values and the places of
    categories. Where a copy in ONNX gives the same answers, that serves the model. Otherwise
    scikit-learn does, in a process of its own. Raises TrainingError if it cannot be trained.
    """
    from tondo.training.dataset import Dataset

    check_argument("fit_sklearn", "dataset", dataset, Dataset)
    if isinstance(estimator, type) or not hasattr(estimator, "fit"):
        raise BadInput(
            f"fit_sklearn: {estimator!r} is not an estimator",
            "Pass an instance, such as LogisticRegression().",
        )
    started, train, name = time.perf_counter(), dataset.train, type(estimator).__name__
    is_named, answer = _has_names(estimator), dataset.answer
    is_classifier = answer.kind in ("probability", "classes")
    rows = dataset.frame("train") if is_named else train.matrix
    try:
        estimator.fit(rows, train.label.astype(np.int64) if is_classifier else train.label)
    except ValueError as error:
        raise TrainingError(f"{name} cannot learn these rows: {reason(error)}", _HINT) from None
    if is_classifier:
        check_probabilities(estimator)
    classes = (range(len(answer.names)) or [1]) if is_classifier else None
    names = (input_names_of(estimator) or list(rows)) if is_named else input_names(dataset.columns)
    fitted = model_of(estimator, dataset, Usage(is_named, classes, readers_of(estimator, names)))
    remark = "; ".join(filter(None, (fitted.remark, _fitted_levels_remark(estimator, answer))))
    return replace(fitted, seconds=time.perf_counter() - started, remark=remark)


def _fitted_levels_remark(estimator: Any, answer: Answer) -> str:
    """Warns unless an estimator is known to have the family's quantile levels."""
    levels = quantile_levels(estimator) if answer.kind == "quantiles" else []
    try:
        check_levels(levels, answer)
    except BadInput as error:
        return f"{error.what}. {error.hint}"
    return "" if levels else levels_remark((), answer)


def check_probabilities(estimator: Any) -> None:
    """Raises BadInput if an estimator cannot return probabilities."""
    if not hasattr(estimator, "predict_proba"):
        last = estimator.steps[-1][1] if hasattr(estimator, "steps") else estimator
        raise BadInput(
            f"the family answers with probabilities, but {type(last).__name__} has no "
            "predict_proba",
            "Wrap a classifier in CalibratedClassifierCV. For a regressor, set answer='value' in "
            "model.py.",
        )


def model_of(
    estimator: Any, dataset: Dataset, usage: Usage, native: Callable[[], FittedModel] | None = None
) -> FittedModel:
    """The model of a fitted estimator, in the fastest form that gives the same answers.

    That is the library's own model file if ``native`` makes one, ONNX, or else the estimator in a
    process of its own. Raises BadInput if it has no answer for the family's rows.
    """
    import sklearn

    if not usage.is_named:
        whole = tuple(replace(column, length=None) for column in dataset.columns)
        dataset = replace(dataset, inputs=whole)
    reference = Reference(estimator, _about(dataset, usage))
    if needed := needed_numbers(dataset, reference, encoder_categories(usage.readers)):
        dataset = filled(dataset, needed)
    expected = _answers(reference, dataset, "validate")
    columns, why = _probed(dataset, usage, needed), ""
    as_onnx: Callable[[], FittedModel] = partial(_as_onnx, estimator, dataset, usage, columns)
    for convert in (native, as_onnx) if native else (as_onnx,):
        try:
            fitted = convert()
            check_equal(fitted, reference, dataset, expected, columns)
            # Last, because the reason is part of the package, whose digest must not change.
            texts = {column.name for column in fitted.columns if column.categories is not None}
            if opaque := why_opaque(estimator, text_steps(estimator, texts)):
                raise NotConvertible(opaque)
        except (BadInput, DamagedData) as error:
            why = why or error.what
        except MemoryError:
            raise
        except Exception as error:  # converters raise anything, and the estimator needs none
            why = why or f"it cannot be converted: {reason(error)}"
        else:
            break
    else:
        for part in ("train", "test"):
            _answers(reference, dataset, part)
        _check_single_rows(reference, dataset, expected)
        fitted = _with_sklearn(reference, dataset, why)
    remarks = (
        fitted.remark,
        median_remark(type(estimator).__name__, needed),
        _encoder_remark(usage.readers),
    )
    return replace(
        fitted,
        framework_version=f"scikit-learn {sklearn.__version__}",
        expected=expected,
        remark="; ".join(filter(None, remarks)),
    )


def _encoder_remark(readers: Sequence[Reader]) -> str:
    """Names the columns in which a new category is an error; "" if there are none."""
    strict = [r for r in readers if getattr(r.step, "handle_unknown", "") == "error"]
    names = ", ".join(encoder_categories(strict))
    return names and f"it fails for a new category of {names}, because of handle_unknown='error'"


def _has_names(estimator: Any) -> bool:
    """Whether it reads columns by their names."""
    if hasattr(estimator, "feature_names_in_"):
        return True
    parts = (
        (estimator, *estimator.get_params().values()) if hasattr(estimator, "get_params") else ()
    )
    return any(
        callable(columns)
        or isinstance(columns, str)
        or (isinstance(columns, list | tuple) and any(isinstance(each, str) for each in columns))
        for part in parts
        for _, _, columns in getattr(part, "transformers", None) or ()
    )


def _about(dataset: Dataset, usage: Usage) -> dict[str, Any]:
    """The usage as data, for the model's own process."""
    known = category_codes(dataset.columns)
    codes = {column.name: (known.get(column.name), column.length) for column in dataset.columns}
    return {
        "classes": None if usage.classes is None else list(usage.classes),
        "codes": None if usage.is_named else codes,
        "dtype": usage.dtype,
        "forms": dict(usage.forms),
    }


def _answers(reference: Reference, dataset: Dataset, part: str) -> Floats:
    """Its answers for a split. Raises BadInput unless it has the family's answer for each row."""
    name, answer, rows = type(reference.estimator).__name__, dataset.answer, dataset.frame(part)
    try:
        scores = reference.answers(rows)
    except NoAnswer as error:
        is_unknown = "unknown categor" in error.what
        raise BadInput(
            f"{name} cannot predict the family's rows: {error.what}",
            ENCODER_HINT
            if is_unknown
            else "Compute its inputs as it was fitted on them, with columns= in model.py, or "
            "prepare them in a class of your own: see custom_model.",
        ) from error
    if scores.shape != answer.shape(len(rows)):
        raise BadInput(
            f"{name} returns {scores.size // len(rows)} numbers for a row, but an answer of "
            f"{answer.kind} has {len(answer.names) or 1}",
            "Set answer= of the family's model.py to what the model returns.",
        )
    if not np.isfinite(scores).all():
        raise BadInput(
            f"{name} returns NaN or infinity for some of the family's rows",
            "Check that its steps can handle the range of each column, and missing values.",
        )
    if why := answer.why_invalid(scores):
        raise BadInput(
            f"{name} does not answer with probabilities: {why}",
            "For a one-vs-all model, fit it with the objective multiclass. Otherwise turn its "
            "scores into probabilities in a class of your own: see custom_model.",
        )
    return scores


def _check_single_rows(reference: Reference, dataset: Dataset, expected: Floats) -> None:
    """Raises BadInput if a row alone, as in a request, gets another answer than among others."""
    rows = dataset.frame("validate")
    with_gaps = np.flatnonzero(rows.isna().any(axis=1))[:_SINGLE_ROWS]
    for row in {*range(min(_SINGLE_ROWS, len(rows))), *with_gaps.tolist()}:
        with suppress(NoAnswer):
            alone = reference.answers(rows.iloc[[row]].reset_index(drop=True))
            if difference(expected[row : row + 1], alone) <= FLOAT32_TOLERANCE:
                continue
        raise BadInput(
            f"the answer of {type(reference.estimator).__name__} for a row depends on the other "
            "rows that it gets, so a request would not get the same answer as a batch",
            "Replace steps like get_dummies, cat.codes or fillna(mean) by fitted ones: "
            "OneHotEncoder, OrdinalEncoder, SimpleImputer.",
        )


def _probed(dataset: Dataset, usage: Usage, needed: Collection[str]) -> dict[str, ProbedColumn]:
    """What is worth trying in each column."""
    rows = FamilyRows(dataset.plan, dataset.train.table)
    notable, thresholds = notable_values(usage.readers), split_thresholds(usage.readers)
    columns = {}
    for column in dataset.inputs:
        name, texts = column.name, usage.forms.get(column.name, {}).get("texts")
        known = texts or [*notable.get(name, ()), *(column.categories or ())]
        dtype = rows.dtype(column)
        columns[name] = ProbedColumn(dtype, known, thresholds.get(name, ()), name in needed)
    return columns


def _as_onnx(
    estimator: Any, dataset: Dataset, usage: Usage, probed: Mapping[str, ProbedColumn]
) -> FittedModel:
    from tondo.training.package.onnx_models import with_classes

    columns = dataset.columns
    if usage.is_named:
        frame = dataset.frame("train")
        texts = {
            name: _texts(frame[name], probed[name].known)
            for name in frame
            if frame[name].dtype.kind not in "fiub"
        }
        try:
            graph = graph_of(estimator, frame, texts, partial(served.typed, forms=usage.forms))
        except NotConvertible:
            raise
        except Exception as error:  # its transformers, and ONNX's checker, can raise anything
            raise NotConvertible(f"it has no ONNX equivalent: {reason(error)}") from error
        model, inputs = graph.model, {column.name: column for column in dataset.inputs}
        columns = tuple(
            replace(inputs[name], categories=None if known is None else (*known, OTHER))
            for name, known in graph.columns.items()
        )
    else:
        model = converted(estimator, len(input_names(columns))).SerializeToString()
    if usage.classes is not None:
        with suppress(AttributeError):  # without classes_, its scores stay in their order
            model = with_classes(model, usage.classes, len(estimator.classes_))
    return FittedModel(model, 0, {}, 0.0, "onnx", "", columns=columns)


def _texts(values: Any, known: Sequence[Any]) -> list[str]:
    """The texts of the training rows, and those that the estimator knows from elsewhere."""
    texts = sorted({text for text in (*values, *known) if isinstance(text, str)})
    if len(texts) > _MOST_TEXTS or any(isinstance(value, list) for value in values[:1]):
        raise NotConvertible(f"{values.name} has too many texts, or lists")
    return texts


def _with_sklearn(reference: Reference, dataset: Dataset, why: str) -> FittedModel:
    """The estimator itself as a pickle, which only the model's own process reads."""
    import sklearn

    with TemporaryDirectory() as place:
        folder = Path(place)
        try:
            dump_estimator(reference.estimator, folder / served.FILE)
        except Exception as error:  # pickle raises whatever the objects raise
            raise TrainingError(
                f"{type(reference.estimator).__name__} cannot be saved: {reason(error)}",
                "Put classes of your own into a file of their own, and use custom_model.",
            ) from error
        (folder / served.ABOUT).write_bytes(orjson.dumps(reference.about))
        limits = {
            "class": "estimator:Estimator",
            "memory": _MEMORY,
            "paths": ["."],
            "requirements": [f"scikit-learn=={sklearn.__version__}"],
            "time_limit": _TIME_LIMIT,
            "why": why,
        }
        files = {name: folder / name for name in (served.FILE, served.ABOUT)}
        return packed_code(limits, dataset, {"estimator.py": Path(served.__file__)}, files)
