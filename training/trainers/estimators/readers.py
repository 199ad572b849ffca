"""Finds the parts of a fitted estimator that read its input columns as they are."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Any

import numpy as np

Names = Sequence[str | None]
_LIBRARIES = ("lightgbm", "sklearn", "xgboost")
_WRAPPED = ("best_estimator_", "regressor_", "estimator_")

_FORMULA_COLUMN = re.compile(r"""Q\(["'](.+?)["']\)|`(.+?)`|(?<![."'])\b(\w+)\b(?!\s*\()""")
"""A quoted name, or a word that is not a function, an attribute or a string."""


@dataclass(frozen=True, slots=True, eq=False)
class Reader:
    """A transformer or model, and the column of each of its inputs; None if a step computes it."""

    step: Any
    names: Names
    later_steps: Sequence[Any] = ()
    """If it runs the user's code, the steps that follow it in its pipeline."""

    @property
    def library(self) -> str:
        """The package that defines its class, or that of the library's class it derives from."""
        packages = [kind.__module__.partition(".")[0] for kind in type(self.step).__mro__]
        return next((name for name in packages if name in ("lightgbm", "xgboost")), packages[0])

    @property
    def runs_user_code(self) -> bool:
        """Whether it hands its inputs to code that may depend on their types."""
        return self.library not in _LIBRARIES or getattr(self.step, "func", None) is not None


def input_names_of(estimator: Any) -> list[str]:
    """The names of the columns that an estimator was fitted on; empty if they had none."""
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
    for step in _steps(estimator) or _wrapped(estimator)[:1]:
        # A first step like "passthrough" does not record its inputs, but the next one does.
        if (names := input_names_of(step)) or hasattr(step, "n_features_in_"):
            return names
    return []


def _statsmodels_names(model: Any) -> list[str]:
    """It makes up names for an array, and adds the intercept of a formula by itself."""
    if type(getattr(model, "data", None)).__name__ != "PandasData":
        return []
    formula, frame = getattr(model, "formula", None), getattr(model.data, "frame", None)
    if isinstance(formula, str) and frame is not None:
        # Its own names are those of terms, such as C(city)[T.Oslo], and it computes these itself.
        matches = _FORMULA_COLUMN.findall(formula.partition("~")[2])
        read = {name for groups in matches for name in groups}
        return [str(name) for name in frame if name in read]
    return [str(name) for name in model.exog_names or () if not (formula and name == "Intercept")]


def used_names(estimator: Any, names: Sequence[str]) -> list[str]:
    """The columns that it reads: often fewer than those of the frame that it was fitted on."""
    inner = getattr(estimator, "best_estimator_", None) or next(iter(_steps(estimator)), None)
    if inner is not None:
        return used_names(inner, names)
    if not hasattr(estimator, "transformers_"):
        return list(names)
    parts = [columns for _, step, columns in estimator.transformers_ if not _is(step, "drop")]
    chosen = {name for columns in parts for name in selected_names(columns, names)}
    return [name for name in names if name in chosen]


def selected_names(selected: Any, known: Sequence[str]) -> list[str]:
    """The names of selected columns, which may be given by position, as a mask or as a slice."""
    return [known[index] for index in _indexes(selected, known, len(known))]


def readers_of(estimator: Any, names: Names) -> list[Reader]:
    """All parts of an estimator that get some of these columns, in the order of its steps."""
    readers: list[Reader] = []
    _visit(estimator, names, readers)
    return readers


def readers_behind_code(readers: Sequence[Reader]) -> list[Reader]:
    """The parts that get columns from the user's own code, which may have changed their values.

    Such code is taken to keep the names of columns, or else their order.
    """
    behind: list[Reader] = []
    for reader in readers:
        names: Names = reader.names
        if reader.later_steps:
            first = reader.later_steps[0]
            if theirs := input_names_of(first):
                names = [name if name in reader.names else None for name in theirs]
            if getattr(first, "n_features_in_", len(names)) == len(names):
                _visit_steps(reader.later_steps, names, behind)
    return [*behind, *readers_behind_code(behind)] if behind else []


def _visit(step: Any, names: Names, readers: list[Reader]) -> Names:
    """Collects the readers in a step, and returns its outputs if it passes inputs on."""
    if not any(names) or _is(step, "drop"):
        return []
    if step is None or _is(step, "passthrough"):
        return names
    if steps := _steps(step):
        return _visit_steps(steps, names, readers)
    if hasattr(step, "transformers_"):
        return [*_visit_columns(step, names, readers)]
    readers.append(Reader(step, names))
    for inner in _wrapped(step):
        _visit(inner, names, readers)
    kind = type(step).__name__
    if kind == "SimpleImputer":  # it drops the columns that were always empty
        values = step.statistics_
        is_kept = step.keep_empty_features or all(value == value for value in values)
        return names if is_kept else []
    return names if kind == "FunctionTransformer" and step.func is None else []


def _visit_steps(steps: Sequence[Any], names: Names, readers: list[Reader]) -> Names:
    for index, step in enumerate(steps):
        names = _visit(step, names, readers)
        if readers and readers[-1].step is step and readers[-1].runs_user_code:
            readers[-1] = replace(readers[-1], later_steps=steps[index + 1 :])
    return names


def _visit_columns(columns: Any, names: Names, readers: list[Reader]) -> Iterator[str | None]:
    known = [str(name) for name in getattr(columns, "feature_names_in_", ())]
    for label, step, selected in columns.transformers_:
        indexes = _indexes(selected, known, columns.n_features_in_)
        outputs = _visit(step, [names[i] if i < len(names) else None for i in indexes], readers)
        span = columns.output_indices_[label]
        yield from [*outputs, *[None] * (span.stop - span.start)][: span.stop - span.start]


def _indexes(selected: Any, known: Sequence[str], count: int) -> list[int]:
    if isinstance(selected, slice):
        start, stop = selected.start, selected.stop
        start = known.index(start) if isinstance(start, str) else start
        stop = known.index(stop) + 1 if isinstance(stop, str) else stop
        return list(range(count)[start : stop : selected.step])
    chosen: list[Any] = [selected] if np.isscalar(selected) else list(selected)
    if all(isinstance(each, str) for each in chosen):
        return [known.index(name) for name in chosen]
    return list(np.arange(count)[chosen].tolist())


def _steps(estimator: Any) -> list[Any]:
    return [step for _, step in getattr(estimator, "steps", ())]


def _wrapped(step: Any) -> list[Any]:
    """The fitted estimators inside of a search, an ensemble or a wrapper, which get its inputs."""
    if type(step).__name__ == "FrozenEstimator":
        return [step.estimator]
    own = getattr(step, "__dict__", {})
    if "transformer_list" in own:
        return [each for _, each in step.transformer_list]
    if "calibrated_classifiers_" in own:
        return [each.estimator for each in step.calibrated_classifiers_]
    if "estimators_features_" in own or "support_" in own:  # these select some of the columns
        return []
    if "estimators_" in own:
        members = own["estimators_"]
        return list(members.ravel() if isinstance(members, np.ndarray) else members)
    return [own[name] for name in _WRAPPED if own.get(name) is not None][:1]


def _is(step: Any, word: str) -> bool:
    return isinstance(step, str) and step == word
