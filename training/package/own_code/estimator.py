"""Answers with a scikit-learn estimator. Like ``main``, it imports nothing of Tondo."""

from __future__ import annotations

import json
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd

from tondo.features.values.distinct import sorted_distinct

FILE, ABOUT = "estimator.joblib", "estimator.json"
_WHOLE = ("int64", "bool")


class Estimator:
    """The estimator of a pickle, which reads a data frame or a matrix."""

    def load(self, folder: Path) -> None:
        """Reads the pickle: only here, in a process that is for this model alone."""
        import joblib  # `from tondo.training import *` must work without the sklearn extra

        self._estimator = joblib.load(folder / FILE)
        self._about = json.loads((folder / ABOUT).read_bytes())

    def predict(self, rows: Any) -> Any:
        """The answers, or the probabilities of the family's classes."""
        return answers(self._estimator, self._about, rows)


def answers(estimator: Any, about: Mapping[str, Any], rows: Any) -> Any:
    """What an estimator answers for a data frame of floats and texts.

    In ``about``, ``codes`` describes the matrix of an estimator without names, and ``dtype`` is its
    type, or "object" for an array of the frame's values. ``forms`` has the types of named columns.
    ``classes`` are the indexes of the probabilities to return, None for other answers.
    """
    if about["codes"] is not None:
        return _scores(estimator, about, _matrix(rows, about))
    is_array = about.get("dtype") == "object"
    whole = [name for name, form in about["forms"].items() if form["dtype"] in _WHOLE]
    gaps = rows[whole].isna().to_numpy() if whole else None
    if gaps is None or (gaps == gaps[:1]).all():
        rows = typed(rows, about["forms"])
        return _scores(estimator, about, rows.to_numpy(object) if is_array else rows)
    # A gap turns a column of integers into floats, which must not affect the other rows.
    groups = np.unique(gaps, axis=0, return_inverse=True)[1].ravel()
    parts = [answers(estimator, about, rows[groups == group]) for group in sorted_distinct(groups)]
    return np.concatenate(parts)[np.argsort(np.argsort(groups, kind="stable"))]


def typed(rows: Any, forms: Mapping[str, Mapping[str, Any]]) -> Any:
    """The data frame with the types that an estimator was fitted on."""
    if not forms:
        return rows
    rows = rows.reset_index(drop=True)
    for name, form in forms.items():
        if name in rows:
            rows[name] = _column(rows[name], form)
    return rows


def _column(values: Any, form: Mapping[str, Any]) -> Any:
    """Converts a column. ``texts`` stand for the ``categories``; with ``none``, gaps are None."""
    dtype = form["dtype"]
    if dtype == "category":
        codes = pd.Index(form["texts"], dtype=object).get_indexer(values.to_numpy(object))
        categories = pd.Index(form["categories"], dtype=form["category_dtype"])
        return pd.Categorical.from_codes(codes, categories, ordered=form["ordered"])
    if dtype == "object":
        known = dict(zip(form.get("texts", ()), form.get("categories", ()), strict=True))
        missing = None if form["none"] else np.nan
        objects = [missing if value != value else known.get(value, value) for value in values]
        return pd.Series(objects, dtype=object)
    return values if dtype in _WHOLE and values.isna().any() else values.astype(dtype)


def _scores(estimator: Any, about: Mapping[str, Any], rows: Any) -> Any:
    classes = about["classes"]
    if classes is None:
        scores = np.asarray(estimator.predict(rows), np.float64)
        return scores[:, 0] if scores.shape[1:] == (1,) else scores
    # LightGBM's Booster has only predict, which returns the probability of class 1 of two.
    predict = getattr(estimator, "predict_proba", None) or estimator.predict
    scores = np.asarray(predict(rows), np.float64)
    if scores.ndim == 1:
        scores = np.column_stack([1 - scores, scores])
    return scores[:, classes if len(classes) > 1 else classes[0]]


def _matrix(rows: Any, about: Mapping[str, Any]) -> Any:
    """The matrix that the estimator has learned from."""
    parts = []
    for name, (codes, length) in about["codes"].items():
        values = rows[name]
        if codes is not None:
            values = np.array([codes.get(text, np.nan) for text in values])
        elif length is not None:
            items = [list(each) if isinstance(each, list) else [] for each in values]
            values = np.array([each + [np.nan] * (length - len(each)) for each in items], float)
        parts.append(np.asarray(values, np.float64).reshape(len(rows), -1))
    return np.hstack(parts).astype(about["dtype"])
