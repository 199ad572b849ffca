"""Conditions of rules: what can be asked, what is refused, and what a missing value means."""

from __future__ import annotations

import pytest

from tondo.app.catalog.conditions import MAX_CONDITION_LENGTH, evaluate
from tondo.app.catalog.resources import make, read_yaml
from tondo.app.catalog.version_facts import (
    condition_variables,
    example_variables,
    referenced_metrics,
)
from tondo.app.errors import BadInput
from tondo.features.durations import DAY
from tondo.training.gallery import Metric, ModelVersion

OLD = ModelVersion(
    family="shop.fraud",
    digest="",
    service="s",
    metrics=(Metric("auc", 0.8), Metric("rmse", 2.0), Metric("auc", 0.1, "test", "day=1")),
    primary_metric="rmse",
    labels={"team": "risk", "cost-centre": "17"},
    version=1,
)
NEW = ModelVersion(
    family="shop.fraud",
    digest="",
    service="s",
    metrics=(Metric("auc", 0.9), Metric("rmse", 1.5), Metric("f1", float("nan"))),
    primary_metric="rmse",
    expires_at=9 * DAY,
    created_at=8 * DAY,
    version=2,
)


@pytest.mark.parametrize(
    ("condition", "holds"),
    [
        ("metrics.auc > champion.metrics.auc", True),
        ("metrics.auc - champion.metrics.auc >= 0.2", False),
        ("0.85 < metrics.auc <= 0.9 and not expired", False),
        ("0.85 < metrics.auc <= 0.9 and expired", True),
        ("gain == 0.5", True),
        ("age == 2 and version == 2", True),
        ("family in ['shop.fraud', 'shop.churn']", True),
        ("champion.labels.team not in ('ads', 'eta')", True),
        ("champion.labels['cost-centre'] == '17'", True),
        ("-metrics.rmse / 2 * 4 + 1 < -1.9", True),
        ("metrics.f1 > 0.5", False),
        ("not metrics.f1 > 0.5", False),
        ("metrics.f1 > 0.5 or metrics.auc > 0.5", True),
        ("metrics.f1 > 0.5 and metrics.auc > 0.5", False),
        ("labels.team == 'risk'", False),
        ("labels.team in ['risk']", False),
        ("metrics.auc / (version - 2) > 0", False),
        ("alert == ''", True),
        ("version in [metrics.f1, 2]", True),
        ("version in [metrics.f1, 1]", False),
        ("version not in [metrics.f1, 1]", False),
    ],
)
def test_conditions_are_computed(condition: str, holds: bool) -> None:
    """With the values of the version and of the champion. What is not known decides nothing."""
    assert evaluate(condition, condition_variables(NEW, OLD, 10 * DAY)).holds is holds


@pytest.mark.parametrize(
    ("condition", "holds"),
    [("not champion or gain > 0", True), ("gain > 0", False), ("not gain > 0", False)],
)
def test_a_first_version_has_no_champion_beside_it(condition: str, holds: bool) -> None:
    """A condition can ask for that."""
    outcome = evaluate(condition, condition_variables(NEW, None, 10 * DAY))
    assert outcome.holds is holds
    assert "gain is missing" in outcome.text


@pytest.mark.parametrize(
    ("condition", "what"),
    [
        ("metric.auc > 1", "unknown name 'metric'. Did you mean metrics"),
        ("champion.metrix.auc > 1", "unknown name 'champion.metrix'. Did you mean metrics"),
        ("metrics.auc", "'metrics.auc' must be true or false, got a number"),
        ("metrics.auc > '0.7'", "\"'0.7'\" must be a number, got a string"),
        ("version in [1, 'a']", "\"'a'\" must be a number, got a string"),
        ("expired and version", "'version' must be true or false, got a number"),
        ("metrics.auc.real > 1", "a number has no attributes"),
        ("metrics.auc >", "is not a valid condition"),
        ("owner is 'ann'", "unsupported comparison with"),
        ("'ann' in owner", "unsupported comparison with"),
        ("(metrics.auc, version) > (0.5, 1)", "'(metrics.auc, version)' is not allowed"),
        ("[version] in [[1]]", "'[version]' is not allowed"),
        ("version in [(1, 2)]", "'(1, 2)' is not allowed"),
        ("metrics > champion.metrics", "cannot compare 'metrics': it is a group of fields"),
        ("champion < champion", "cannot compare 'champion': it is a group of fields"),
        ("version in [champion]", "cannot compare 'champion': it is a group of fields"),
        ("champion == 1", "cannot compare 'champion': it is a group of fields"),
        ("metrics", "'metrics' must be true or false, got a group"),
        ("not champion.labels", "'champion.labels' must be true or false, got a group"),
        ("labels.team == 'risk'", "a new version has no labels yet. Use when: labelled"),
        ("alert == 'drift'", "alert variable is not available with when: version. Use when: alert"),
        ("version ** 99 > 1", "'version ** 99' is not allowed"),
        ("open('notes.txt')", "is not allowed"),
        ("().__class__ == 1", "'()' has no attributes"),
        ("[v for v in (1, 2)] == 1", "is not allowed"),
        ("(lambda: True)()", "is not allowed"),
        ("f'{owner}' == 'ann'", "is not allowed"),
        ("labels[version] == 'a'", "is not allowed"),
        ("a := 1", "is not a valid condition"),
        ("version > 1\0", "is not a valid condition"),
        (" and ".join(["expired"] * 99), f"the limit is {MAX_CONDITION_LENGTH}"),
        ("(" * 220 + "expired" + ")" * 220, "condition"),
    ],
)
def test_invalid_condition_names_the_offending_part(condition: str, what: str) -> None:
    """With the part that is wrong, and what was probably meant."""
    with pytest.raises(BadInput) as refused:
        make("Rule", "r", {"given": "m", "when": "version", "only_if": condition})
    told = f"{refused.value.what}. {refused.value.hint}"
    assert "spec.only_if: " in told
    assert what in told


@pytest.mark.parametrize(
    ("condition", "what"),
    [
        ("alert == 'budgett'", "'budgett' is not a valid value for 'alert'. Did you mean budget?"),
        ("'drft' != alert", "'drft' is not a valid value for 'alert'. Did you mean drift?"),
        (
            "alert in ['spent', 'rule']",
            "'rule' is not a valid value for 'alert'. Known values: budget, data",
        ),
    ],
)
def test_the_kinds_of_alerts_are_known(condition: str, what: str) -> None:
    """A misspelt one would never come."""
    with pytest.raises(BadInput) as refused:
        make("Rule", "r", {"given": "m", "when": "alert", "only_if": condition})
    assert what in f"{refused.value.what}. {refused.value.hint}"


def test_an_error_names_the_line() -> None:
    """Of the condition in its file."""
    text = """apiVersion: tondo/v1
kind: Rule
metadata: {name: r}
spec:
  given: m
  when: version
  only_if: metric.auc > 1
"""
    with pytest.raises(BadInput, match=r"rules.yaml:7:3: .*unknown name 'metric'"):
        read_yaml(text, "rules.yaml")


def test_the_metrics_of_a_condition_are_known() -> None:
    """So that a misspelt one can be reported."""
    assert referenced_metrics("metrics.auc > champion.metrics['f1'] and gain > 0") == {"auc", "f1"}
    assert set(example_variables()) == set(condition_variables(NEW, OLD, 0))
