"""Searches for columns that give the outcome away together, as price and quantity do a total."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Mapping, Sequence

import numpy as np

from tondo.training.drafting.profile.measures import correlation, is_numeric
from tondo.training.drafting.screen.evidence import LeakageSample
from tondo.training.drafting.screen.giveaway import gives_away
from tondo.training.drafting.tables import DraftColumn, Floats

Columns = Mapping[str, Floats]
Terms = Mapping[tuple[str, ...], Floats]
"""Regression terms, keyed by the names of their input columns."""
_MIN_ROWS, _MIN_CLASS_ROWS = 40, 30
_ROWS_PER_TERM = 4
_SHORTLIST_SIZE = 10
_MIN_FIT_FRACTION = 0.9
"""The fraction of rows that a formula must fit; the others may be typos or special cases."""
_FORMULA_GAIN, _RULE_GAIN = 1 - 0.018**2, 0.99
"""A formula may be off by rounding, and a rule in 1% of the rarer class's rows."""
_MAX_CLASSES, _SAMPLE_SIZE = 6, 3_000


def find_determining_columns(
    columns: Mapping[str, DraftColumn], evidence: LeakageSample
) -> list[str]:
    """Returns the columns, if any, from which the outcome of the sampled rows can be computed."""
    sample = slice(None, None, -(-len(evidence.rows) // _SAMPLE_SIZE))
    quantities = {
        n: c.floats[sample] for n, c in columns.items() if is_numeric(c) or c.dtype == "bool"
    }
    label, answer, names = evidence.outcome.column, evidence.outcome.answer, []
    if is_numeric(label) and answer != "probability":
        names = _find_formula_columns(quantities, label.floats[evidence.rows][sample])
    return names or (
        [] if answer == "value" else _find_rule_columns(quantities, evidence.outcomes[sample])
    )


def _find_formula_columns(quantities: Columns, outcome: Floats) -> list[str]:
    """Returns the columns, if any, whose sum, difference, product or ratio is the outcome."""
    if len(outcome) < _MIN_ROWS or not quantities:
        return []
    linear_terms = _linear_terms(quantities)
    candidates = [name for (name,) in _top_terms(linear_terms, outcome)]
    products: Terms = {
        (a, b): linear_terms[a,] * linear_terms[b,]
        for a, b in itertools.combinations(candidates, 2)
    }
    trials: list[tuple[Terms, Floats]] = [
        (linear_terms, outcome),
        ({**{(n,): linear_terms[n,] for n in candidates}, **products}, outcome),
    ]
    is_positive = outcome > 0
    if is_positive.sum() >= _MIN_ROWS:
        positive_quantities = {name: values[is_positive] for name, values in quantities.items()}
        # The plain terms stand in for factors such as (1 - discount).
        trials.append(
            (
                {**_log_terms(positive_quantities), **_linear_terms(positive_quantities)},
                np.log(outcome[is_positive]),
            )
        )
    is_complete = ~np.isnan(
        np.column_stack([quantities[name] for name in candidates] or [outcome])
    ).any(1)
    for terms, target in trials:
        if names := _minimal_columns(terms, target, _is_linear_fit):
            return names
    if _MIN_ROWS <= is_complete.sum() < _MIN_FIT_FRACTION * len(outcome):
        complete_quantities = {name: quantities[name][is_complete] for name in candidates}
        return _find_formula_columns(complete_quantities, outcome[is_complete])
    return []


def _find_rule_columns(quantities: Columns, classes: Floats) -> list[str]:
    """Returns the columns whose comparison determines a class, like ``actual > promised``.

    ``classes`` is one-hot encoded, or a single 0/1 column for a binary target.
    """
    usable_classes = [
        c for c in classes.T if _MIN_CLASS_ROWS <= c.sum() <= len(c) - _MIN_CLASS_ROWS
    ]
    if classes.shape[1] > _MAX_CLASSES or not usable_classes:
        return []
    for terms in (_linear_terms(quantities), _log_terms(quantities)):
        # With ordinal classes, only the lowest and highest are separable by one threshold.
        column_sets = [
            set(_minimal_columns(terms, class_indicator, _is_threshold_rule, _SHORTLIST_SIZE))
            for class_indicator in usable_classes
        ]
        for names in column_sets:
            if names and column_sets.count(names) >= min(2, classes.shape[1]):
                return [name for name in quantities if name in names]
    return []


def _linear_terms(quantities: Columns) -> dict[tuple[str, ...], Floats]:
    """Converts columns to linear terms, treating missing values as zero."""
    return {(name,): np.nan_to_num(values) for name, values in quantities.items()}


def _log_terms(quantities: Columns) -> dict[tuple[str, ...], Floats]:
    """Log-transforms the positive columns, so that a linear fit can detect products."""
    return {
        (name, name): np.log(np.where(values > 0, values, np.median(values[values > 0])))
        for name, values in quantities.items()
        if (values > 0).mean() > _MIN_FIT_FRACTION
    }


def _design_matrix(terms: Sequence[Floats]) -> Floats:
    """Builds a design matrix from the standardized terms and an intercept."""
    matrix = np.column_stack(terms)
    matrix = matrix / np.maximum(np.abs(matrix).max(axis=0), 1e-300)  # so squares stay finite
    matrix = (matrix - matrix.mean(axis=0)) / np.maximum(matrix.std(axis=0), 1e-12)
    return np.column_stack([matrix, np.ones(len(matrix))])


def _inverse(gram: Floats) -> Floats:
    return np.asarray(np.linalg.inv(gram + 1e-6 * np.eye(len(gram))))  # columns may be collinear


def _top_terms(terms: Terms, target: Floats, limit: int = _SHORTLIST_SIZE) -> list[tuple[str, ...]]:
    """Returns the most important terms in a joint linear fit, in descending order.

    Looking at one term at a time would miss a small difference of two large numbers.
    """
    names = [name for name, values in terms.items() if np.ptp(values) > 0]
    if len(names) > len(target) // _ROWS_PER_TERM:
        names.sort(key=lambda name: -abs(correlation(terms[name], target)))
        names = names[: len(target) // _ROWS_PER_TERM]
    if not names:
        return []
    design = _design_matrix([terms[name] for name in names])
    weights = np.abs(_inverse(design.T @ design) @ design.T @ target)[:-1]
    return [names[index] for index in np.argsort(-weights, kind="stable")[:limit]]


def _minimal_columns(
    terms: Terms, target: Floats, predicate: Callable[[Floats, Floats], bool], limit: int = 60
) -> list[str]:
    """Returns the columns in a minimal set of terms that satisfies ``predicate``."""
    selected_terms = _top_terms(terms, target, limit)
    if not selected_terms or not predicate(
        _design_matrix([terms[name] for name in selected_terms]), target
    ):
        return []
    for name in reversed(list(selected_terms)):
        remaining_terms = [term for term in selected_terms if term != name]
        if remaining_terms and predicate(
            _design_matrix([terms[term] for term in remaining_terms]), target
        ):
            selected_terms = remaining_terms
    return list(dict.fromkeys(column for name in selected_terms for column in name))


def _is_linear_fit(design: Floats, target: Floats) -> bool:
    """Checks whether a linear fit matches the target in most rows, up to rounding error."""
    rows = np.ones(len(target), dtype=bool)
    for _ in range(4):
        inliers = design[rows]
        errors = np.abs(
            target - design @ (_inverse(inliers.T @ inliers) @ (inliers.T @ target[rows]))
        )
        rows = errors <= np.quantile(errors, _MIN_FIT_FRACTION)
    # The typical distance between values: unlike the variance, a few large ones do not inflate it.
    spread = (
        np.median(np.abs(target - np.median(target)))
        or np.abs(target[rows] - np.median(target)).mean()
    )
    return gives_away(errors[rows] ** 2, np.full(rows.sum(), spread**2), _FORMULA_GAIN)


def _is_threshold_rule(design: Floats, target: Floats) -> bool:
    """Checks whether the classes follow a linear threshold rule, using logistic regression.

    A rule leaves rows close to both sides of the decision boundary. Naturally separable classes,
    such as species, have a wide margin and are not reported.
    """
    majority_errors = np.abs(target - target.mean().round())
    if majority_errors.sum() < 10 * design.shape[1]:  # few rows can be separated by chance
        return False
    weights = np.zeros(design.shape[1])
    for _ in range(20):
        probability = 1 / (1 + np.exp(-np.clip(design @ weights, -30, 30)))
        hessian = design.T @ (design * (probability * (1 - probability))[:, None])
        step = _inverse(hessian) @ (design.T @ (target - probability))
        weights += step
        score = design @ weights
        errors = np.abs(target - (score > 0))
        if not errors.any() or np.abs(step).max() < 1e-3:
            break
    if not gives_away(errors, majority_errors, _RULE_GAIN):
        return False
    # In a gap between two clusters, fewer rows are near the threshold than a little farther out.
    distance = np.abs(score) / score.std()
    return bool((distance < 0.3).sum() > 0.4 * ((distance >= 0.3) & (distance < 0.6)).sum() > 0)
