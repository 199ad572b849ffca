"""Decides whether a replay passes, for use as a check on pull requests."""

from __future__ import annotations

import math
import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from decimal import Decimal

from tondo.app.errors import Usage
from tondo.app.reports.numbers import format_pair, format_share
from tondo.app.serving.replay.results import ReplayCheck, ReplayVerdict
from tondo.app.terminal.text import format_count
from tondo.training.comparison.results import ReplayComparison, ReplayOutcomes

_LIMIT_PATTERN = re.compile(r"(?P<count>[0-9]{1,18})|(?P<percent>[0-9]{0,18}\.?[0-9]{1,18}) ?%")


@dataclass(frozen=True, slots=True)
class Limit:
    """An inclusive maximum: a count, or a percentage of all that were compared."""

    maximum: Decimal
    is_percent: bool = False

    def allows(self, count: int, total: int) -> bool:
        """Returns whether ``count`` of ``total`` is within the limit."""
        return count * 100 <= self.maximum * total if self.is_percent else count <= self.maximum

    def __str__(self) -> str:
        return f"{self.maximum:,f}{'%' if self.is_percent else ''}"


def parse_limit(text: str) -> Limit:
    """Parses ``5%`` or ``120``. Raises Usage otherwise: ``0.5`` could mean 0.5% or 50%."""
    match = _LIMIT_PATTERN.fullmatch(text.strip())
    if match is None or Decimal(match["percent"] or 0) > 100:
        raise Usage(
            f"invalid limit {text!r}", "Use a percentage such as 5%, or a count such as 120."
        )
    return Limit(Decimal(match["count"] or match["percent"]), is_percent=not match["count"])


@dataclass(frozen=True, slots=True)
class Limits:
    """Limits on changed predictions, changed decisions and the size of the largest change."""

    max_changed: Limit | None = None
    max_decisions: Limit | None = None
    max_difference: float | None = None
    allow_worse: bool = False

    def __post_init__(self) -> None:
        if not 0 <= (self.max_difference or 0) < math.inf:
            raise Usage(f"invalid limit {self.max_difference}", "Use a number such as 0.05.")


def judge(
    comparison: ReplayComparison | None,
    limits: Limits,
    *,
    rows: int,
    reproduced: int,
    unexplained: int,
    other_checks: Iterable[ReplayCheck] = (),
) -> ReplayVerdict:
    """Checks the reproduction of ``rows`` logged predictions, and the comparison if there is one.

    A limit that cannot be checked fails.
    """
    checks = [_check_reproduction(rows, reproduced, unexplained)]
    if comparison is not None:
        checks += _check_comparison(comparison, limits)
    elif (limits.max_changed, limits.max_decisions, limits.max_difference) != (None, None, None):
        checks.append(
            _check("compared", False, "Limits need a candidate: use --version or --with.")
        )
    checks += other_checks
    passed = all(check["passed"] for check in checks)
    return {"passed": passed, "exit_code": 0 if passed else 1, "checks": checks}


def check_unjudged(
    comparison: ReplayComparison, limits: Limits, has_other_label: bool
) -> Iterator[ReplayCheck]:
    """Yields a check if predictions change, but no outcome shows whether they get better.

    It fails if the labels differ, since rewording a label would otherwise skip the outcome check.
    """
    if not comparison["changed"] or comparison["outcomes"]["metrics"]:
        return
    if not has_other_label:
        yield _warning("outcomes", "No outcome is usable, so quality was not checked.")
        return
    text = "The label has changed, so quality cannot be checked"
    advice = (
        ", which --allow-worse accepts."
        if limits.allow_worse
        else ". Accept this with --allow-worse."
    )
    yield _check_unless_allowed(text + advice, limits.allow_worse)


def check_possible_leak(comparison: ReplayComparison) -> Iterator[ReplayCheck]:
    """Qualifies the verdict on a candidate whose training rows are not bounded in time."""
    if comparison["changed"] and comparison["outcomes"]["metrics"]:
        text = "The candidate may have been trained on these outcomes, and look better than it is."
        yield _warning("leak", text)


def _check(name: str, passed: bool, text: str) -> ReplayCheck:
    return {"check": name, "passed": passed, "text": text}


def _warning(name: str, text: str) -> ReplayCheck:
    return {"check": name, "passed": True, "warning": True, "text": text}


def _check_unless_allowed(text: str, allow_worse: bool) -> ReplayCheck:
    return _warning("outcomes", text) if allow_worse else _check("outcomes", False, text)


def _check_reproduction(rows: int, reproduced: int, unexplained: int) -> ReplayCheck:
    text = f"Reproduced {reproduced:,} of {format_count(rows, 'logged prediction')} bit for bit"
    if not rows:
        text = "No predictions were logged in this period"
    elif unexplained:
        text += f"; the cause is unknown for {unexplained:,}"
    elif not reproduced:
        text += ", so nothing was verified"
    elif reproduced < rows:
        text += "; the cause is known for the rest"
    return _check("reproduced", reproduced > 0 and not unexplained, f"{text}.")


def _check_comparison(comparison: ReplayComparison, limits: Limits) -> Iterator[ReplayCheck]:
    rows, decisions = comparison["rows"], comparison["decisions"]
    if failed := comparison["failed"]:
        text = f"The candidate has no prediction for {format_count(failed, 'row')} that had one."
        yield _check("failed", False, text)
    if rows == failed + comparison["appeared"] + comparison["unanswered"]:
        yield _check("compared", False, "No predictions could be compared.")
        return
    if limit := limits.max_changed:
        yield _check_limit("max_changed", "predictions", comparison["changed"], rows, limit)
    if (limit := limits.max_decisions) and decisions and decisions["compared"]:
        counts = decisions["changed"], decisions["compared"]
        yield _check_limit("max_decisions", "decisions", *counts, limit)
    elif limit:
        option = "Add --threshold, or use" if comparison["kind"] == "value" else "Use"
        text = f"There are no decisions to limit. {option} --max-changed instead."
        yield _check("max_decisions", False, text)
    if limits.max_difference is not None:
        yield _check_difference(comparison, limits.max_difference)
    outcomes = comparison["outcomes"]
    # Differences within the tolerance can still add up to worse outcomes.
    if outcomes["result"] == "worse" or (comparison["changed"] and outcomes["metrics"]):
        yield _check_outcomes(outcomes, limits.allow_worse)
    for output in comparison.get("other_outputs", ()):
        if output["outcomes"]["result"] == "worse":
            yield _check_outcomes(output["outcomes"], limits.allow_worse, f" of {output['name']}")


def _check_limit(name: str, noun: str, count: int, total: int, limit: Limit) -> ReplayCheck:
    passed = limit.allows(count, total)
    text = f"Changed {noun}: {count:,} ({format_share(count, total)})"
    return _check(name, passed, f"{text}, {'within' if passed else 'above'} the limit of {limit}.")


def _check_difference(comparison: ReplayComparison, limit: float) -> ReplayCheck:
    if comparison["tolerance"] > limit:
        text = "--max-difference cannot be checked, because it is below --tolerance."
        return _check("max_difference", False, text)
    size = comparison["sizes"]["max"] if comparison["sizes"] else 0.0
    size = max([size, *(output["max"] for output in comparison.get("other_outputs", ()))])
    text = f"Largest change: {format_pair(size, limit)[0]}, {'above' if size > limit else 'within'}"
    return _check("max_difference", size <= limit, f"{text} the limit of {limit:g}.")


def _check_outcomes(outcomes: ReplayOutcomes, allow_worse: bool, suffix: str = "") -> ReplayCheck:
    is_worse = outcomes["result"] == "worse"
    result = (
        "not measurably worse" if outcomes["result"] in ("same", "unclear") else outcomes["result"]
    )
    text = f"The candidate is {result} on {format_count(outcomes['rows'], 'known outcome')}{suffix}"
    if not is_worse:
        return _check("outcomes", True, f"{text}.")
    ending = ", which --allow-worse accepts." if allow_worse else "."
    return _check_unless_allowed(text + ending, allow_worse)
