"""Detects custom code inside an estimator.

Such code is not converted, because no set of test rows can prove a conversion correct for every
input.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any

import numpy as np

_TRUSTED_LIBRARIES = ("lightgbm", "sklearn", "xgboost")
_FIT_ONLY_ATTRIBUTES = frozenset({
    "_class_weight", "_fobj", "_objective", "_scorer", "callbacks", "cv", "eval_metric",
    "feature_name_combiner", "objective", "param_distributions", "param_grid", "cv_results_",
    "refit", "score_func", "scorer_", "scoring", "transformers",
})  # fmt: skip
"""Attributes that prediction does not use. A ColumnTransformer predicts with ``transformers_``."""
_TRUSTS_PROBES = ContextVar("trusts_probes", default=False)
_RECORDED_REASON = ContextVar("recorded_reason", default="")


@contextmanager
def trust_probes(is_enabled: bool) -> Iterator[None]:
    """Temporarily allows converting custom code, to reproduce versions from earlier releases."""
    token = _TRUSTS_PROBES.set(is_enabled)
    try:
        yield
    finally:
        _TRUSTS_PROBES.reset(token)


@contextmanager
def reuse_fallback_reason(reason: str) -> Iterator[None]:
    """Temporarily stores ``reason`` for an estimator that cannot be converted.

    The reason is part of the package digest, and its wording may differ between releases.
    """
    token = _RECORDED_REASON.set(reason)
    try:
        yield
    finally:
        _RECORDED_REASON.reset(token)


def reason_to_store(reason: str) -> str:
    """Returns ``reason``, or the original version's wording during a rebuild."""
    return _RECORDED_REASON.get() or reason


def conversion_blocker(estimator: Any, text_steps: Mapping[str, tuple[Any, int]]) -> str:
    """Returns the reason that an estimator cannot be safely converted, or "" if it can.

    ``text_steps`` holds the transformers that lookup tables would replace, with their column
    counts.
    """
    if _TRUSTS_PROBES.get():
        return ""
    if (code := next(find_custom_code(estimator), None)) is not None:
        name = getattr(code, "__name__", type(code).__name__)
        return f"it runs custom code ({name}), which cannot be converted"
    if any(type(part).__module__.startswith("sklearn.neighbors") for part in find_parts(estimator)):
        return "it picks neighbors, which rounding could change"
    for name, (transformer, column_count) in text_steps.items():
        if not _is_lookup(transformer, column_count):
            return f"{name} does more with texts than encode each one"
    return ""


def find_custom_code(estimator: Any) -> Iterator[Any]:
    """Yields an estimator's custom functions, transformers and models."""
    return (part for part in find_parts(estimator) if _package(part) not in _TRUSTED_LIBRARIES)


def _package(value: Any) -> str:
    return str(getattr(value, "__module__", type(value).__module__)).partition(".")[0]


def find_parts(estimator: Any) -> Iterator[Any]:
    """Yields an estimator, and the functions, transformers and models that it calls."""
    stack, visited_by_id = [estimator], dict[int, Any]()
    while stack:
        value = stack.pop()
        if isinstance(value, str | int | float | type) or id(value) in visited_by_id:
            continue
        visited_by_id[id(value)] = value
        is_code = callable(value) or hasattr(value, "transform") or hasattr(value, "predict")
        package = _package(value)
        if isinstance(value, Mapping):
            stack += value.values()
        elif isinstance(value, list | tuple):
            stack += value
        elif isinstance(value, np.ndarray):
            stack += value.ravel().tolist() if value.dtype == object else ()
        elif package == "pandas" and not callable(value):  # data frames also have transform()
            continue
        elif is_code and package not in _TRUSTED_LIBRARIES:
            yield value
        elif package in _TRUSTED_LIBRARIES:
            yield value
            attributes = getattr(value, "__dict__", {})
            stack += [v for name, v in attributes.items() if name not in _FIT_ONLY_ATTRIBUTES]


def _is_lookup(transformer: Any, column_count: int) -> bool:
    """Whether a transformer is equivalent to an independent category lookup per column."""
    is_encoded = False
    for step in leaf_steps(transformer):
        kind = type(step).__name__
        if kind in ("OneHotEncoder", "OrdinalEncoder", "TargetEncoder"):
            is_encoded = True
        elif kind == "SimpleImputer" or (kind == "FunctionTransformer" and step.func is None):
            continue
        elif not is_encoded or (column_count > 1 and not kind.endswith("Scaler")):
            return False
    return True


def leaf_steps(step: Any) -> Iterator[Any]:
    """Yields the steps of a pipeline and of those in it, or else the step itself."""
    if hasattr(step, "steps"):
        for _, substep in step.steps:
            yield from leaf_steps(substep)
    elif step is not None and not isinstance(step, str):
        yield step
