"""Infers the column types and categories that an estimator was fitted on."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np

from tondo.features.errors import BadInput
from tondo.features.findings import Finding
from tondo.training.package import lightgbm_files, xgboost_files
from tondo.training.package.columns import NUMERIC_DTYPES, STRING_DTYPE, MatrixColumn
from tondo.training.package.fitted_types import (
    FamilyRows,
    as_categories,
    as_numbers,
    as_strings,
    as_type,
)
from tondo.training.package.input_remarks import unknown_categories_warning
from tondo.training.package.structure.ubjson import read_ubjson
from tondo.training.trainers.estimators.readers import InputStep, downstream_steps

InputForm = dict[str, Any]
"""A column's input type, in the format that ``own_code.estimator`` expects."""


@dataclass(frozen=True, slots=True, eq=False)
class InputForms:
    """An imported estimator's input columns, their type overrides and any import warnings."""

    columns: tuple[MatrixColumn, ...]
    by_name: Mapping[str, InputForm]
    remarks: Sequence[Finding] = ()


def infer_input_forms(
    steps: Sequence[InputStep],
    columns: Sequence[MatrixColumn],
    rows: FamilyRows,
    signature: Mapping[str, str],
) -> InputForms:
    """Infers an imported estimator's input types. Raises BadInput for an incompatible column.

    ``signature`` maps column names to MLflow types, if MLflow saved the estimator.
    """
    columns_by_name = {column.name: column for column in columns}
    categories_by_name, converted_columns, forms, remarks = (
        encoder_categories(steps),
        [],
        {},
        list[Finding | None](),
    )
    pandas_categories = dict(
        pair for step in steps for pair in _pandas_categories(step, columns_by_name, rows)
    )
    form: InputForm | None
    for name, column in columns_by_name.items():
        column_steps = [step for step in steps if name in step.names]
        if name in pandas_categories:
            column = as_categories(column, pandas_categories[name], rows)
            form = _categorical_form(
                "category", column, pandas_categories[name]
            ) | _category_options(column_steps, name)
            remarks.append(unknown_categories_warning(column, form["texts"], rows))
        elif name in categories_by_name:
            column, form = _convert_encoder_input(
                column, categories_by_name[name], column_steps, rows
            )
            if (
                categories_by_name[name].dtype != np.float32
            ):  # float32 categories match only after rounding
                categories = (form or {}).get("texts", categories_by_name[name].tolist())
                remarks.append(unknown_categories_warning(column, categories, rows))
            if len({value is None for value in categories_by_name[name] if _is_missing(value)}) > 1:
                remarks.append(
                    Finding(
                        "input-values",
                        f"the model distinguishes None from NaN in {name}; missing values are "
                        "passed as NaN",
                    )
                )
        else:
            if signature.get(name) in ("integer", "long", "float", "double"):
                column = as_numbers(column, rows)
            elif signature.get(name) == "string" and not all(map(_reads_numbers, column_steps)):
                column = as_strings(column, rows)
            column, form = _convert_plain_input(column, column_steps, rows)
            if name in signature and rows.dtype(column) in NUMERIC_DTYPES:
                dtype = "int" if column.conversion else rows.dtype(column)  # codes as text
                form = _signature_form(signature[name], dtype, column_steps) or form
            if form and form["dtype"] == "int64":
                column = as_type(column, "int64", rows)
        converted_columns.append(column)
        if form:
            forms[name] = form
    return InputForms(tuple(converted_columns), forms, [*filter(None, remarks)])


def encoder_categories(steps: Sequence[InputStep]) -> dict[str, Any]:
    """Returns each column's encoder categories, including None or NaN if seen in training."""
    values_by_column: dict[str, Any] = {}
    for step in steps:
        for name, categories in _step_categories(step):
            if name in values_by_column:
                new_values = [
                    value
                    for value in categories.tolist()
                    if value not in values_by_column[name].tolist()
                ]
                categories = np.append(
                    values_by_column[name], np.array(new_values, categories.dtype)
                )
            if name is not None:
                values_by_column[name] = categories
    return values_by_column


def special_values(input_steps: Sequence[InputStep]) -> dict[str, list[Any]]:
    """Returns each column's special values: categories and missing-value markers."""
    values = defaultdict[str, list[Any]](list)
    for name, categories in encoder_categories(input_steps).items():
        values[name] += [value for value in categories.tolist() if not _is_missing(value)]
    for input_step in input_steps:
        for attribute in ("missing", "missing_values"):
            marker = getattr(input_step.step, attribute, None)
            if isinstance(marker, str | int | float) and marker == marker:
                for name in filter(None, input_step.names):
                    values[name].append(marker)
    return values


def split_thresholds(steps: Sequence[InputStep]) -> dict[str, list[float]]:
    """Returns the tree split thresholds, keyed by column name."""
    thresholds = defaultdict(list)
    for step in steps:
        for index, threshold in tree_splits(step):
            if name := _input_name(step, index):
                thresholds[name].append(threshold)
    return thresholds


def quantile_levels(estimator: Any) -> list[float]:
    """Returns the quantile levels that an estimator predicts, or an empty list if unknown."""
    if hasattr(estimator, "steps"):
        return quantile_levels(estimator.steps[-1][1])
    for attribute in ("best_estimator_", "regressor_", "final_estimator_"):
        if hasattr(estimator, attribute):
            return quantile_levels(getattr(estimator, attribute))
    library = InputStep(estimator, ()).library
    if library == "lightgbm":
        return lightgbm_files.quantile_levels(serialize_lightgbm(estimator))
    if library == "xgboost":
        return xgboost_files.quantile_levels(_xgboost_learner(estimator))
    if type(estimator).__module__.startswith("catboost."):
        return _catboost_levels(estimator.get_all_params().get("loss_function", ""))
    is_linear = type(estimator).__name__ == "QuantileRegressor"
    if library == "sklearn" and (is_linear or getattr(estimator, "loss", "") == "quantile"):
        return [estimator.quantile if hasattr(estimator, "quantile") else estimator.alpha]
    return []


def _catboost_levels(loss: str) -> list[float]:
    """Parses the levels of a loss such as ``MultiQuantile:alpha=0.1,0.9`` (default: 0.5)."""
    name, _, parameters = loss.partition(":")
    if name not in ("MAE", "MultiQuantile", "Quantile"):
        return []
    alpha_match = re.search(r"alpha=([^;]+)", parameters)
    return [float(level) for level in alpha_match[1].split(",")] if alpha_match else [0.5]


def tree_splits(input_step: InputStep) -> Iterator[tuple[int, float]]:
    """Yields the input index and the threshold of each numeric split in a step's trees."""
    step = input_step.step
    if input_step.library == "lightgbm":
        for index, values in lightgbm_files.split_thresholds(serialize_lightgbm(step)).items():
            yield from ((index, value) for value in values.tolist())
    elif input_step.library == "xgboost":
        for tree in xgboost_files.tree_section(_xgboost_learner(step)).get("trees", ()):
            is_numeric_split = (tree["left_children"] >= 0) & (tree["split_type"] == 0)
            yield from _split_pairs(
                tree["split_indices"][is_numeric_split], tree["split_conditions"][is_numeric_split]
            )
    elif hasattr(step, "tree_"):
        is_numeric_split = step.tree_.feature >= 0
        yield from _split_pairs(
            step.tree_.feature[is_numeric_split], step.tree_.threshold[is_numeric_split]
        )
    elif getattr(step, "is_categorical_", True) is None:  # else it has reordered its inputs
        for tree in (tree for trees in getattr(step, "_predictors", ()) for tree in trees):
            is_numeric_split = tree.nodes[tree.nodes["is_leaf"] == 0]
            yield from _split_pairs(
                is_numeric_split["feature_idx"], is_numeric_split["num_threshold"]
            )


def _split_pairs(indexes: Any, thresholds: Any) -> Iterator[tuple[int, float]]:
    return zip(indexes.tolist(), thresholds.tolist(), strict=True)


def serialize_lightgbm(model: Any) -> str:
    """Serializes a LightGBM estimator or booster to a string, truncated at its best round."""
    return str(getattr(model, "booster_", model).model_to_string())


def xgboost_booster(model: Any) -> Any:
    """Returns an XGBoost estimator's booster. A booster is returned unchanged."""
    return model.get_booster() if hasattr(model, "get_booster") else model


def _xgboost_learner(model: Any) -> Any:
    return read_ubjson(bytes(xgboost_booster(model).save_raw("ubj")))["learner"]


def _input_name(input_step: InputStep, index: int) -> str | None:
    return input_step.names[index] if index < len(input_step.names) else None


def _step_categories(input_step: InputStep) -> Iterator[tuple[str | None, Any]]:
    step = input_step.step
    if input_step.library != "sklearn":
        return
    indexes: Any = range(len(input_step.names))
    if getattr(step, "is_categorical_", None) is not None:  # histogram boosting has its own encoder
        indexes = np.flatnonzero(step.is_categorical_).tolist()
        step = step._preprocessor.named_transformers_["encoder"]
    for index, categories in zip(indexes, getattr(step, "categories_", ()), strict=False):
        yield _input_name(input_step, index), categories


def _pandas_categories(
    input_step: InputStep, columns: Mapping[str, MatrixColumn], rows: FamilyRows
) -> Iterator[tuple[str, list[Any]]]:
    """Yields each pandas categorical column seen by XGBoost or LightGBM, with its categories."""

    def get_column(index: int) -> MatrixColumn | None:
        return columns.get(_input_name(input_step, index) or "")

    def distinct_values(index: int) -> list[Any]:
        input_column = get_column(index)
        return [] if input_column is None else rows.distinct_values(input_column)

    categories_by_index: Mapping[int, list[Any]] = {}
    if input_step.library == "lightgbm":
        text = serialize_lightgbm(input_step.step)
        count = len(lightgbm_files.read_field(text, "feature_names"))
        categories_by_index = lightgbm_files.stored_categories(
            text, [*map(get_column, range(count))], rows
        )
    elif input_step.library == "xgboost":
        learner = _xgboost_learner(input_step.step)
        categories_by_index = xgboost_files.stored_categories(learner, distinct_values)
        for index in xgboost_files.categorical_input_indexes(learner) - categories_by_index.keys():
            if (name := _input_name(input_step, index)) and learner.get("feature_names"):
                raise BadInput(
                    f"the model treats column {name} as categorical, but does not store the "
                    "category names",
                    "Fit it on pandas categories with XGBoost 3.1 or later, which saves their "
                    "names.",
                )
    return (
        (name, values)
        for index, values in categories_by_index.items()
        if (name := _input_name(input_step, index))
    )


def _category_options(input_steps: Sequence[InputStep], name: str) -> InputForm:
    """Returns the ``ordered`` flag and category dtype that a booster expects for a column."""
    options: InputForm = {"ordered": False, "category_dtype": None}
    for input_step in input_steps:
        if input_step.library == "lightgbm":  # it splits ordered categories as numbers
            ranges = lightgbm_files.read_field(serialize_lightgbm(input_step.step), "feature_infos")
            options["ordered"] = ranges[input_step.names.index(name)].startswith("[")
        elif input_step.library == "xgboost":
            learner, index = _xgboost_learner(input_step.step), input_step.names.index(name)
            options["category_dtype"] = xgboost_files.category_dtype(learner, index)
    return options


def _categorical_form(dtype: str, column: MatrixColumn, categories: Sequence[Any]) -> InputForm:
    return {"dtype": dtype, "texts": list(column.categories or ()), "categories": list(categories)}


def _convert_encoder_input(
    column: MatrixColumn, categories: Any, steps: Sequence[InputStep], rows: FamilyRows
) -> tuple[MatrixColumn, InputForm | None]:
    """Converts an encoder's input column. Encoders compare types as well as values."""
    values = categories.tolist()
    non_null_values = [value for value in values if not _is_missing(value)]
    has_nan = any(value != value for value in values)
    missing_as_none = _imputes_none(steps) or (None in values and not has_nan)
    if any(isinstance(value, str) for value in non_null_values) or (
        rows.dtype(column) == STRING_DTYPE and not non_null_values
    ):
        non_null_values = [value for value in non_null_values if isinstance(value, str)]
        if rows.dtype(column) == STRING_DTYPE:
            return column, {"dtype": "object", "none": missing_as_none}
        column = as_categories(column, non_null_values, rows)
        return column, {
            **_categorical_form("object", column, non_null_values),
            "none": missing_as_none,
        }
    column = as_numbers(column, rows)
    integers = {value for value in non_null_values if isinstance(value, int)}
    if len(set(map(float, integers))) < len(integers):  # float64 cannot tell these IDs apart
        raise BadInput(
            f"the model's integer categories for {column.name} exceed float64 precision",
            "Fit the encoder on these IDs as strings.",
        )
    if categories.dtype == object:
        return column, {"dtype": "object", "none": missing_as_none}
    return column, {"dtype": "float32"} if categories.dtype == np.float32 else None


def _convert_plain_input(
    column: MatrixColumn, input_steps: Sequence[InputStep], rows: FamilyRows
) -> tuple[MatrixColumn, InputForm | None]:
    """Converts a non-categorical column to the type that the estimator expects."""
    dtype = rows.dtype(column)
    if dtype == STRING_DTYPE and input_steps and all(map(_reads_numbers, input_steps)):
        return as_numbers(column, rows), None
    if dtype == STRING_DTYPE:
        missing_as_none = _imputes_none(input_steps) or _passes_none_downstream(
            column, input_steps, rows
        )
        return column, {"dtype": "object", "none": True} if missing_as_none else None
    if dtype not in NUMERIC_DTYPES or not any(
        input_step.runs_user_code for input_step in input_steps
    ):
        return column, None
    # pandas reads integers and bools as such unless some are missing.
    is_imputed = any(hasattr(input_step.step, "statistics_") for input_step in input_steps)
    if dtype == "float" or rows.values(column).null_count or (is_imputed and dtype == "bool"):
        return column, None
    return column, {"dtype": "int64" if dtype == "int" else "bool"}


def _signature_form(kind: str, dtype: str, steps: Sequence[InputStep]) -> InputForm | None:
    """Maps MLflow type ``kind`` to an input type. Returns None if a cast is needless or lossy."""
    if kind == "float":
        return {"dtype": "float32"}
    if not any(step.runs_user_code for step in steps):
        return None
    if kind == "double":
        return {"dtype": "float64"}
    if kind in ("integer", "long") and dtype != "float":
        return {"dtype": "int64"}
    return {"dtype": "bool"} if kind == "boolean" and dtype == "bool" else None


def _reads_numbers(input_step: InputStep) -> bool:
    """Whether a step was fitted on numeric input or only forwards its input to other steps."""
    step = input_step.step
    if hasattr(step, "statistics_"):
        return bool(step.statistics_.dtype != object)
    is_vectorizer = hasattr(step, "build_analyzer") or type(step).__name__ == "FeatureHasher"
    return not (input_step.runs_user_code or is_vectorizer)


def _passes_none_downstream(
    column: MatrixColumn, steps: Sequence[InputStep], rows: FamilyRows
) -> bool:
    """Whether a step after custom code was fitted on None or "None" in this column."""
    later_steps = [step for step in downstream_steps(steps) if column.name in step.names]
    categories = {str(value) for value in encoder_categories(later_steps).get(column.name, ())}
    is_category = (
        "None" in categories
        and "nan" not in categories
        and "None" not in rows.distinct_values(column)
    )
    return is_category or _imputes_none(later_steps)


def _imputes_none(input_steps: Sequence[InputStep]) -> bool:
    return any(
        getattr(input_step.step, "missing_values", np.nan) is None for input_step in input_steps
    )


def _is_missing(value: Any) -> bool:
    return bool(value is None or value != value)
