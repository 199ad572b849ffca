"""Finds the steps of a fitted estimator that read raw input columns."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Any

import numpy as np

InputNames = Sequence[str | None]
_KNOWN_LIBRARIES = ("lightgbm", "sklearn", "xgboost")
_WRAPPER_ATTRIBUTES = ("best_estimator_", "regressor_", "estimator_")

_FORMULA_COLUMN = re.compile(r"""Q\(["'](.+?)["']\)|`(.+?)`|(?<![."'])\b(\w+)\b(?!\s*\()""")
"""Matches a quoted or bare column name in a statsmodels formula."""


@dataclass(frozen=True, slots=True, eq=False)
class InputStep:
    """A transformer or model with the column name of each input (None for a derived input)."""

    step: Any
    names: InputNames
    later_steps: Sequence[Any] = ()
    """The following pipeline steps. Set only if this step runs custom code."""

    @property
    def library(self) -> str:
        """The package that defines the step's class, or its XGBoost or LightGBM base class."""
        packages = [kind.__module__.partition(".")[0] for kind in type(self.step).__mro__]
        return next((name for name in packages if name in ("lightgbm", "xgboost")), packages[0])

    @property
    def runs_user_code(self) -> bool:
        """Whether the step passes its inputs to custom code, which may depend on their types."""
        return self.library not in _KNOWN_LIBRARIES or getattr(self.step, "func", None) is not None


def estimator_feature_names(estimator: Any) -> list[str]:
    """Returns an estimator's feature names, or an empty list if it was fitted without names."""
    if type(estimator).__name__ == "Booster":
        names = getattr(estimator, "feature_name", lambda: estimator.feature_names)()
        return list(names or ())
    if hasattr(estimator, "feature_names_in_"):
        return [str(name) for name in estimator.feature_names_in_]
    library = type(estimator).__module__.partition(".")[0]
    if library == "catboost":
        return list(estimator.feature_names_ or ())
    if library == "statsmodels":
        return _statsmodels_names(getattr(estimator, "model", estimator))
    for step in _pipeline_steps(estimator) or _inner_estimators(estimator)[:1]:
        # A first step like "passthrough" does not record its inputs, but the next one does.
        if (names := estimator_feature_names(step)) or hasattr(step, "n_features_in_"):
            return names
    return []


def _statsmodels_names(model: Any) -> list[str]:
    """Returns a statsmodels model's inputs, without generated names or a formula's intercept."""
    if type(getattr(model, "data", None)).__name__ != "PandasData":
        return []
    formula, frame = getattr(model, "formula", None), getattr(model.data, "frame", None)
    if isinstance(formula, str) and frame is not None:
        # exog_names lists derived terms such as C(city)[T.Oslo], so parse the formula instead.
        matches = _FORMULA_COLUMN.findall(formula.partition("~")[2])
        referenced_names = {name for groups in matches for name in groups}
        return [str(name) for name in frame if name in referenced_names]
    return [str(name) for name in model.exog_names or () if not (formula and name == "Intercept")]


def used_column_names(estimator: Any, names: Sequence[str]) -> list[str]:
    """Returns the columns that the estimator uses, often a subset of its training columns."""
    inner_estimator = getattr(estimator, "best_estimator_", None) or next(
        iter(_pipeline_steps(estimator)), None
    )
    if inner_estimator is not None:
        return used_column_names(inner_estimator, names)
    if not hasattr(estimator, "transformers_"):
        return list(names)
    selectors = [
        columns for _, step, columns in estimator.transformers_ if not _is_keyword(step, "drop")
    ]
    selection = {name for columns in selectors for name in resolve_selector(columns, names)}
    return [name for name in names if name in selection]


def resolve_selector(selector: Any, all_names: Sequence[str]) -> list[str]:
    """Resolves a column selector (names, indexes, a mask or a slice) to column names."""
    return [all_names[index] for index in _selector_indexes(selector, all_names, len(all_names))]


def find_input_steps(estimator: Any, names: InputNames) -> list[InputStep]:
    """Returns the steps that read any of the named columns, in pipeline order."""
    input_steps: list[InputStep] = []
    _visit_step(estimator, names, input_steps)
    return input_steps


def downstream_steps(input_steps: Sequence[InputStep]) -> list[InputStep]:
    """Returns the steps downstream of custom code, which may have changed the column values.

    Custom code is assumed to preserve column names, or else column order.
    """
    later_steps: list[InputStep] = []
    for input_step in input_steps:
        names: InputNames = input_step.names
        if input_step.later_steps:
            next_step = input_step.later_steps[0]
            if step_inputs := estimator_feature_names(next_step):
                names = [name if name in input_step.names else None for name in step_inputs]
            if getattr(next_step, "n_features_in_", len(names)) == len(names):
                _visit_steps(input_step.later_steps, names, later_steps)
    return [*later_steps, *downstream_steps(later_steps)] if later_steps else []


def _visit_step(step: Any, names: InputNames, input_steps: list[InputStep]) -> InputNames:
    """Appends every nested step that reads a raw column to ``input_steps``.

    Returns the names of the columns that ``step`` passes through to the next step.
    """
    if not any(names) or _is_keyword(step, "drop"):
        return []
    if step is None or _is_keyword(step, "passthrough"):
        return names
    if steps := _pipeline_steps(step):
        return _visit_steps(steps, names, input_steps)
    if hasattr(step, "transformers_"):
        return [*_visit_columns(step, names, input_steps)]
    input_steps.append(InputStep(step, names))
    for inner_estimator in _inner_estimators(step):
        _visit_step(inner_estimator, names, input_steps)
    kind = type(step).__name__
    if kind == "SimpleImputer":  # it drops the columns that were always empty
        values = step.statistics_
        keeps_all_columns = step.keep_empty_features or all(value == value for value in values)
        return names if keeps_all_columns else []
    return names if kind == "FunctionTransformer" and step.func is None else []


def _visit_steps(
    steps: Sequence[Any], names: InputNames, input_steps: list[InputStep]
) -> InputNames:
    for index, step in enumerate(steps):
        names = _visit_step(step, names, input_steps)
        if input_steps and input_steps[-1].step is step and input_steps[-1].runs_user_code:
            input_steps[-1] = replace(input_steps[-1], later_steps=steps[index + 1 :])
    return names


def _visit_columns(
    transformer: Any, names: InputNames, input_steps: list[InputStep]
) -> Iterator[str | None]:
    all_names = [str(name) for name in getattr(transformer, "feature_names_in_", ())]
    for label, step, selector in transformer.transformers_:
        indexes = _selector_indexes(selector, all_names, transformer.n_features_in_)
        outputs = _visit_step(
            step, [names[i] if i < len(names) else None for i in indexes], input_steps
        )
        span = transformer.output_indices_[label]
        yield from [*outputs, *[None] * (span.stop - span.start)][: span.stop - span.start]


def _selector_indexes(selector: Any, all_names: Sequence[str], count: int) -> list[int]:
    if isinstance(selector, slice):
        start, stop = selector.start, selector.stop
        start = all_names.index(start) if isinstance(start, str) else start
        stop = all_names.index(stop) + 1 if isinstance(stop, str) else stop
        return list(range(count)[start : stop : selector.step])
    selectors: list[Any] = [selector] if np.isscalar(selector) else list(selector)
    if all(isinstance(item, str) for item in selectors):
        return [all_names.index(name) for name in selectors]
    return list(np.arange(count)[selectors].tolist())


def _pipeline_steps(estimator: Any) -> list[Any]:
    return [step for _, step in getattr(estimator, "steps", ())]


def _inner_estimators(step: Any) -> list[Any]:
    """Returns the fitted estimators that a search, ensemble or wrapper passes its inputs to."""
    if type(step).__name__ == "FrozenEstimator":
        return [step.estimator]
    attrs = getattr(step, "__dict__", {})
    if "transformer_list" in attrs:
        return [member for _, member in step.transformer_list]
    if "calibrated_classifiers_" in attrs:
        return [member.estimator for member in step.calibrated_classifiers_]
    if "estimators_features_" in attrs or "support_" in attrs:  # these select some of the columns
        return []
    if "estimators_" in attrs:
        members = attrs["estimators_"]
        return list(members.ravel() if isinstance(members, np.ndarray) else members)
    return [attrs[name] for name in _WRAPPER_ATTRIBUTES if attrs.get(name) is not None][:1]


def _is_keyword(step: Any, word: str) -> bool:
    return isinstance(step, str) and step == word
