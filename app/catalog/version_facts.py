"""Builds the model version variables ("facts") that rule conditions can reference."""

from __future__ import annotations

import ast
from collections import defaultdict
from collections.abc import Collection, Iterator
from itertools import pairwise
from typing import Any, Literal, get_args

from tondo.app.catalog.conditions import evaluate
from tondo.features.durations import DAY
from tondo.features.findings import Finding
from tondo.training.definition.metric_names import is_rising
from tondo.training.gallery import Metric, ModelVersion

VersionVariables = dict[str, Any]
AlertKind = Literal[
    "budget", "data", "drift", "fallback", "late", "rollout", "skew", "spent", "stale", "unserved"
]
ALLOWED_VALUES = {"alert": get_args(AlertKind)}
"""The allowed values of enum-like condition variables."""
_IMPLAUSIBLE_AGE_DAYS = 3_600


def condition_variables(
    version: ModelVersion, champion: ModelVersion | None, now: int, alert: str = ""
) -> VersionVariables:
    """Returns the condition variables for a version and the champion at ``now`` (UTC µs).

    ``alert`` is the kind of alert that triggered the rule, if any.
    """
    champion_variables = None if champion is None else _version_variables(champion, now)
    gain = _gain_over_champion(version, champion)
    return {
        **_version_variables(version, now),
        "champion": champion_variables,
        "gain": gain,
        "alert": alert,
    }


def example_variables() -> VersionVariables:
    """Returns placeholder values for all variables, used to type-check conditions."""
    auc = Metric("auc", 0.5)
    version = ModelVersion(
        family="f", digest="", service="", metrics=(auc,), primary_metric="auc", expires_at=0
    )
    variables = condition_variables(version, version, 0)
    for group in (variables, variables["champion"]):
        group |= {"labels": defaultdict(str), "metrics": defaultdict(float)}
    return variables


def referenced_variables(condition: str) -> Collection[str]:
    """Returns the names that a condition refers to, such as ``champion.labels.team``."""
    return evaluate(condition, example_variables()).values.keys()


def referenced_metrics(condition: str) -> set[str]:
    """Returns the metric names that a condition refers to."""
    variables = example_variables()
    evaluate(condition, variables)  # the defaultdicts record every name that is looked up
    return {*variables["metrics"], *variables["champion"]["metrics"]}


def threshold_warnings(condition: str) -> Iterator[Finding]:
    """Yields a warning for each threshold in a valid condition that seems to use the wrong unit."""
    for name, threshold in _find_thresholds(condition):
        if is_rising(name) and threshold > 1:
            yield Finding(
                "suspicious-value",
                f"{name} cannot exceed 1",
                f"For {threshold:g}%, use {threshold / 100:g}.",
                subject=name,
                severity="error",
            )
        elif name == "age" and threshold >= _IMPLAUSIBLE_AGE_DAYS:
            yield Finding(
                "suspicious-value",
                f"age is in days, so {threshold:,} means {threshold / 365:,.0f} years.",
                subject=name,
            )


def _find_thresholds(condition: str) -> Iterator[tuple[str, float]]:
    """Yields (field name, threshold) for each comparison of a variable with a constant."""
    for node in ast.walk(ast.parse(condition.strip(), mode="eval")):
        operands = [node.left, *node.comparators] if isinstance(node, ast.Compare) else []
        for pair in (*pairwise(operands), *pairwise(reversed(operands))):
            match pair:
                case (
                    ast.Name(name)
                    | ast.Attribute(attr=name)
                    | ast.Subscript(slice=ast.Constant(str() as name)),
                    other,
                ) if (threshold := _evaluate_constant(other)) is not None:
                    yield name, threshold


def _evaluate_constant(node: ast.expr) -> float | None:
    """Evaluates a numeric literal or a product of literals. Returns None for other nodes."""
    match node:
        case ast.Constant(int() | float() as number):
            return number
        case ast.BinOp(left, ast.Mult(), right):
            left_value, right_value = _evaluate_constant(left), _evaluate_constant(right)
            return None if left_value is None or right_value is None else left_value * right_value
    return None


def _version_variables(version: ModelVersion, now: int) -> VersionVariables:
    test_metrics = {
        m.name: m.value for m in version.metrics if (m.split, m.segment) == ("test", "")
    }
    return {
        "age": (now - version.created_at) / DAY,
        "expired": version.expires_at is not None and version.expires_at <= now,
        "family": version.family,
        "framework": version.framework,
        "labels": defaultdict(_missing_value, version.labels),
        "metrics": defaultdict(_missing_value, {k: v for k, v in test_metrics.items() if v == v}),
        "owner": version.owner,
        "version": version.version,
    }


def _missing_value() -> None:
    """Returns None. Used as the default factory for missing metrics and labels."""


def _gain_over_champion(version: ModelVersion, champion: ModelVersion | None) -> float | None:
    """Returns how much a version improves on the champion's primary metric."""
    baseline = None if champion is None else champion.metric(version.primary_metric)
    if version.primary is None or baseline is None:
        return None
    difference = version.primary - baseline
    return difference if version.is_higher_better(version.primary_metric) else -difference
