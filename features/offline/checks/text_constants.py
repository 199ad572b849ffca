"""Warns about conditions whose string or integer constant matches no row."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any

import pyarrow as pa

from tondo.features.definitions.expectations import Expect
from tondo.features.definitions.join_checks import joined_column
from tondo.features.definitions.joined import join_plan
from tondo.features.definitions.plan import ServicePlan, ViewPlan
from tondo.features.definitions.sources import Source
from tondo.features.definitions.views import Feature, FeatureView
from tondo.features.findings import Finding
from tondo.features.language.expressions import Call, Col, Expr, Lit, walk
from tondo.features.language.internal_names import is_internal, public_name
from tondo.features.language.python_calls import calls_python
from tondo.features.offline.checks.constant_search import ConstantSearch, run_searches
from tondo.features.offline.checks.empty_features import read_result_batches
from tondo.features.offline.checks.value_origins import NameScope, TableScanner, ValueOrigin
from tondo.features.offline.events import open_event_table
from tondo.features.offline.lake import Condition, Lake
from tondo.features.offline.loading.known_rows import LoadReader
from tondo.features.reading.limits import list_some
from tondo.features.values.frozen import structural_key

_MIN_ROWS = 100
"""The minimum number of rows to scan before reporting a constant as absent."""
_SHORT_LIST_LENGTH = 5
"""Lists longer than this, such as country codes, may include values absent from the data."""
_SENTINELS = ("", 0, -1)
"""Sentinel values that conditions test for defensively. They are never reported."""
_OP_DESCRIPTIONS = {
    "eq": "compares {} with",
    "contains": "tests whether {} contains",
    "starts_with": "tests whether {} starts with",
    "ends_with": "tests whether {} ends with",
}


def text_constant_remarks(
    views: Iterable[ViewPlan], lake: Lake, snapshots: Mapping[str, int]
) -> list[Finding]:
    """Warns about filter constants in the planned features that match no stored value."""
    check = LiteralCheck(lake, snapshots)
    check.add_views(views)
    return check.remarks()


def view_constant_remarks(view: FeatureView, lake: Lake) -> list[Finding]:
    """Warns about filter constants in a view that match no value in the latest snapshot."""
    plan = ViewPlan.from_view(view.name, view, view.entity.keys, tuple(view.features))
    return text_constant_remarks([plan], lake, {})


def join_constant_remarks(
    plan: ServicePlan,
    result_path: Path,
    lake: Lake,
    snapshots: Mapping[str, int],
    ranges: Mapping[str, Sequence[Condition]] | None = None,
) -> list[Finding]:
    """Warns about filter constants in a join plan that match no value in the data.

    ``result_path`` is the path of the join's result file.
    """
    check = LiteralCheck(lake, snapshots, ranges)
    check.add_plan(plan, result_path)
    return check.remarks()


def rule_constant_remarks(
    source: Source, read_load: LoadReader, violated_rules: Collection[str], lake: Lake
) -> list[Finding]:
    """Reports likely typos in a source's rules, skipping the rules in ``violated_rules``."""
    if not isinstance(source.expect, Expect):
        return []
    check, scope = (
        LiteralCheck(lake, {}),
        NameScope(TableScanner("this load", source.columns, read_load)),
    )
    for name, rule in source.expect.rows.items():
        # A list of allowed values with a typo rejects rows, which is reported anyway.
        if name not in violated_rules and getattr(rule, "op", "") != "is_in":
            check.add(f"the rule {name!r}", rule, scope)
    return check.remarks(only_misspellings=True)


@dataclass(frozen=True, slots=True)
class _Condition:
    """A comparison of ``subject`` with constants, and the features that use it."""

    subject: str
    constants: tuple[Any, ...]
    search: ConstantSearch
    features: list[str]


class LiteralCheck:
    """Checks that constants in conditions occur in the given or latest table snapshots.

    The rows outside ``ranges``, from ``external_ranges``, are read only for a missing constant.
    """

    def __init__(
        self,
        lake: Lake,
        snapshots: Mapping[str, int],
        ranges: Mapping[str, Sequence[Condition]] | None = None,
    ) -> None:
        self._lake, self._snapshots, self._ranges = lake, snapshots, ranges or {}
        self._tables: dict[Source, TableScanner] = {}
        self._conditions: dict[Any, _Condition] = {}

    def add(self, name: str, feature: Feature, scope: NameScope) -> list[ValueOrigin]:
        """Registers an expression's conditions for checking and returns its value origins."""
        for expr in (feature,) if isinstance(feature, Expr) else feature.expressions():
            for op, subject, constants in _find_comparisons(expr):
                origins = scope.resolve_origins(subject)
                if calls_python(*(origin.expr for origin in origins)):
                    continue  # the search would call the function again, for the whole table
                if not origins or not (
                    isinstance(constants[0], str) or _are_integer_columns(origins)
                ):
                    continue
                key = (
                    op,
                    constants,
                    *((structural_key(origin.expr), origin.table) for origin in origins),
                )
                search = ConstantSearch(op, origins, dict.fromkeys(constants))
                condition = _Condition(_describe_operand(subject), constants, search, [])
                self._conditions.setdefault(key, condition).features.append(name)
        return scope.resolve_origins(feature)

    def add_views(self, views: Iterable[ViewPlan]) -> dict[str, list[ValueOrigin]]:
        """Registers the views' conditions for checking.

        Returns each feature's value origins, keyed by both ``@view:feature`` and ``view__feature``.
        """
        outputs: dict[str, list[ValueOrigin]] = {}
        for view in views:
            source = view.view.source
            upstream_plan = join_plan(source, view.source_columns)
            table = TableScanner(source.table, source.columns, partial(self._read_batches, source))
            table = self._tables.setdefault(source, table)
            scope = NameScope(table, self.add_views(upstream_plan.views if upstream_plan else ()))
            features: list[tuple[str, Feature]] = [*view.aggregations.items(), *view.derived]
            outputs |= self._add_features(view.role, features, scope)
        return outputs

    def add_plan(self, plan: ServicePlan, result_path: Path) -> NameScope:
        """Registers a plan's conditions for checking and returns its outputs' value origins.

        Request fields are read from the result file ``result_path``.
        """
        outputs = self.add_views(plan.views)
        fields = TableScanner(
            "the spine", plan.request_columns, partial(read_result_batches, result_path)
        )
        for request in plan.requests:
            scope = NameScope(fields, dict(outputs))
            outputs |= self._add_features(request.view.name, request.derived, scope)
        return NameScope(features=outputs)

    def remarks(self, *, only_misspellings: bool = False) -> list[Finding]:
        """Scans the data and returns warnings about unmatched constants."""
        conditions = self._conditions.values()
        run_searches([condition.search for condition in conditions])
        return [
            remark for each in conditions for remark in _condition_remarks(each, only_misspellings)
        ]

    def _add_features(
        self, view: str, features: Iterable[tuple[str, Feature]], scope: NameScope
    ) -> dict[str, list[ValueOrigin]]:
        outputs = {}
        for name, feature in features:
            ref = f"{view}:{public_name(name)}"
            origins = scope.features[f"@{name}"] = self.add(ref, feature, scope)
            outputs[f"@{view}:{name}"] = outputs[joined_column(view, name)] = origins
        return outputs

    def _read_batches(self, source: Source, columns: list[str]) -> Iterable[pa.Table]:
        table, snapshot = open_event_table(source, self._lake), self._snapshots.get(source.table)
        read = partial(table.pieces, table.latest() if snapshot is None else snapshot, columns)
        bounds = self._ranges.get(source.name, ())
        yield from read(bounds)
        for bound in bounds:
            yield from read([replace(bound, operator={"<": ">=", ">=": "<"}[bound.operator])])


def _find_comparisons(expr: Expr) -> Iterator[tuple[str, Expr, tuple[Any, ...]]]:
    """Yields (operator, operand, constants) for each comparison with constants."""
    for call in (node for node in walk(expr) if isinstance(node, Call)):
        operands = [arg for arg in call.args if not isinstance(arg, Lit)]
        op = "eq" if call.op in ("ne", "is_in", "position") else call.op
        if (
            op in _OP_DESCRIPTIONS
            and len(operands) == 1
            and (op == "eq" or operands[0] is call.args[0])
        ):
            values = [a.value for a in call.args if type(a) is Lit and a.dtype in ("str", "int")]
            constants = dict.fromkeys(c for c in (*values, *call.params) if c not in _SENTINELS)
            if constants:
                yield op, operands[0], tuple(constants)


def _are_integer_columns(origins: Iterable[ValueOrigin]) -> bool:
    """Checks whether the origins are stored integer columns rather than computed values."""
    return all(
        origin.table
        and isinstance(origin.expr, Col)
        and origin.table.dtypes[origin.expr.name] == "int"
        for origin in origins
    )


def _describe_operand(value: Expr) -> str:
    if isinstance(value, Call) and len(value.args) == 1:
        return f"{_describe_operand(value.args[0])}.{value.op}({', '.join(map(str, value.params))})"
    inputs = (
        "an aggregation" if name[0] == "@" and is_internal(name) else name.removeprefix("@")
        for name in value.names()
    )
    names = " and ".join(dict.fromkeys(inputs)) or "constants"
    return f"a value from {names}" if isinstance(value, Call) else names


def _condition_remarks(condition: _Condition, only_misspellings: bool) -> Iterator[Finding]:
    search = condition.search
    feature, *other_features = dict.fromkeys(condition.features)
    prefix = f"{feature} {_OP_DESCRIPTIONS[search.op].format(condition.subject)}"
    note = (
        f" The same condition is used in {list_some(other_features, _SHORT_LIST_LENGTH)}."
        if other_features
        else ""
    )
    tables = " or ".join(
        dict.fromkeys(origin.table.name for origin in search.origins if origin.table)
    )
    rows = f"none of the first {search.rows:,} rows" if search.is_partial else "no row"
    outcome = f"which matches {rows} of {tables}" if tables else "which no row can match"
    for constant, close_match in search.missing.items():
        if close_match is not None:
            yield Finding(
                "unmatched-constant",
                f"{prefix} {constant!r}, {outcome}, but some rows contain {close_match!r:.80}",
                f"Spelling, case and spaces must match exactly.{note}",
                subject=feature,
            )
    unmatched_values = [
        repr(constant) for constant, close_match in search.missing.items() if close_match is None
    ]
    is_unexpected = len(condition.constants) <= max(_SHORT_LIST_LENGTH, len(search.missing))
    has_evidence = search.examples and (search.rows >= _MIN_ROWS or not tables)
    if unmatched_values and is_unexpected and has_evidence and not only_misspellings:
        examples = ", ".join(f"{value!r:.40}" for value in search.examples)
        yield Finding(
            "unmatched-constant",
            f"{prefix} {list_some(unmatched_values, _SHORT_LIST_LENGTH)}, {outcome}. "
            f"Actual values include {examples}.{note}",
            subject=feature,
        )
