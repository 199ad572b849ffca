"""Checks the consistency of a plan with Python functions, and names those that cause skew."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import replace
from functools import partial
from pathlib import Path

import numpy as np
import pyarrow as pa

from tondo.features.definitions.plan import ServicePlan, select_outputs
from tondo.features.online.consistency import (
    ConsistencyReport,
    LoggedRows,
    RecomputedOutputs,
    build_report,
    check_in_chunks,
    merge_reports,
    recompute_in_chunks,
)
from tondo.features.online.function_use import Functions, input_functions, plan_functions
from tondo.features.online.recomputing.recomputed_calls import RecomputedCalls
from tondo.features.online.recomputing.rejoined import RejoinFunction
from tondo.features.online.recomputing.served_events import ChunkReader
from tondo.features.user_code.failures import FunctionUnavailable
from tondo.features.user_code.specs import FunctionSpec

_Recompute = Callable[[ServicePlan], RecomputedOutputs]
_RULE = "A result must not depend on the clock, the batch, earlier calls or undeclared files."


def check_with_functions(
    plan: ServicePlan,
    sources: Mapping[str, ChunkReader],
    rows: LoggedRows,
    rejoin: RejoinFunction,
    scratch: Path | None = None,
) -> ConsistencyReport:
    """Like ``check_in_chunks``, but leaves out the values that a function cannot recompute."""
    if not plan_functions(plan):
        return check_in_chunks(plan, sources, rows, rejoin, scratch)
    recompute = partial(
        recompute_in_chunks, sources=sources, logged_rows=rows, rejoin=rejoin, scratch=scratch
    )
    functions = {o.column: plan_functions(select_outputs(plan, [o.column])) for o in plan.outputs}
    calls = RecomputedCalls()
    report = _check(plan, rows, recompute, calls, functions)
    if unproven := calls.unstable.difference(*_mismatched(report, functions).values()):
        # The values may match only because the batches were the same as in materialization.
        report = _check(plan, rows, recompute, RecomputedCalls(unproven), functions)
    return replace(report, causes=_describe_causes(_mismatched(report, functions), calls.unstable))


def without_interruptions(
    plan: ServicePlan, rows: LoggedRows, outputs: pa.Table, interrupted: Collection[FunctionSpec]
) -> LoggedRows:
    """Leaves out the recomputed ``outputs`` that a hang or crash may have changed."""
    checked, left_out = dict(rows.checked), rows.left_out.copy()
    for output in plan.outputs if interrupted else ():
        column, subplan = output.column, select_outputs(plan, [output.column])
        if functions := plan_functions(subplan).intersection(interrupted):
            is_affected = checked[column]
            if functions.isdisjoint(input_functions(subplan)):  # then the result is an error
                is_affected = is_affected & np.asarray(outputs.column(column).is_null())
            reason = f"{_format_names(functions)} exceeded a limit or crashed during the check"
            left_out[reason] += int(is_affected.sum())
            checked[column] = checked[column] & ~is_affected
    return replace(rows, checked=checked, left_out=+left_out)


def _check(
    plan: ServicePlan,
    rows: LoggedRows,
    recompute: _Recompute,
    calls: RecomputedCalls,
    functions: Mapping[str, Functions],
) -> ConsistencyReport:
    """Checks all outputs together or, if a function is unavailable, in groups by function."""

    def check_columns(columns: Collection[str]) -> ConsistencyReport:
        subplan = select_outputs(plan, columns)
        try:
            outputs = recompute(subplan)
        except FunctionUnavailable as error:
            reason = error.what.partition("\n")[0]
            left_out = Counter({reason: sum(int(rows.checked[c].sum()) for c in columns)})
            return ConsistencyReport(0, (), (), left_out=left_out, unchecked=tuple(columns))
        comparable_rows = without_interruptions(
            subplan, replace(rows, left_out=Counter()), outputs.at_position, calls.interrupted
        )
        return build_report(subplan, comparable_rows, outputs)

    groups: dict[Functions, list[str]] = {}
    for column, column_functions in functions.items():
        groups.setdefault(column_functions, []).append(column)
    with calls.active():
        report = check_columns(functions)
        if report.unchecked:
            report = merge_reports([*map(check_columns, groups.values())])
    return replace(report, rows=rows.spine.num_rows, left_out=rows.left_out + report.left_out)


def _mismatched(
    report: ConsistencyReport, functions: Mapping[str, Functions]
) -> dict[str, Functions]:
    return {each.column: functions[each.column] for each in report.at_position if each.mismatches}


def _describe_causes(
    mismatched: Mapping[str, Functions], unstable: set[FunctionSpec]
) -> tuple[str, ...]:
    columns_by_suspects: dict[Functions, list[str]] = {}
    for column, functions in mismatched.items():
        if functions:
            columns_by_suspects.setdefault(functions & unstable or functions, []).append(column)
    causes = [
        f"the likely cause of the mismatches in {', '.join(columns)} is {_format_names(suspects)}"
        for suspects, columns in columns_by_suspects.items()
    ]
    causes += sorted(
        f"{_format_names([spec])} gave different results for the same arguments"
        for spec in unstable
    )
    return (f"{'; '.join(causes)}. {_RULE}",) if causes else ()


def _format_names(functions: Iterable[FunctionSpec]) -> str:
    return f"function {' or '.join(sorted({repr(spec.name) for spec in functions}))}"
