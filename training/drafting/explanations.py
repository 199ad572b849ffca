"""Completes a draft with the reason for everything that it omits, and with its assumptions."""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace

from tondo.training.drafting.checks.options import require_options_used
from tondo.training.drafting.draft import Draft
from tondo.training.drafting.link.explanations import explain_unused_tables, link_findings
from tondo.training.drafting.link.paths import JoinPaths
from tondo.training.drafting.options.arguments import InitOptions
from tondo.training.drafting.options.column_names import option_name
from tondo.training.drafting.prepare.time_parts import is_calendar_part
from tondo.training.drafting.profile.ids import is_identifier
from tondo.training.drafting.profile.key_names import is_id_name
from tondo.training.drafting.profile.measures import category_values
from tondo.training.drafting.screen.results import Screened
from tondo.training.drafting.tables import ColumnName, DraftColumn, Table

_CONSUMED_ARGUMENTS = ("column", "start", "time")


def explain_draft(
    draft: Draft,
    screened: Screened,
    paths: JoinPaths,
    options: InitOptions,
    used: Iterable[ColumnName] = (),
) -> Draft:
    """Adds what is left out and why. ``used`` are columns that the label reads.

    Raises BadInput if an option would have no effect.
    """
    unused = explain_unused_tables(paths, options.main, screened.unusable)
    tables = [table for name, table in paths.tables.items() if name not in unused]
    origins = {
        options.target,
        *used,
        *_used_origins(draft, tables),
        *(end for pair in paths.followed(unused) for end in pair),
    }
    left_out = {**screened.left_out}
    for table in tables:
        for column in (c for c in table.columns.values() if c.origin == (table.name, c.name)):
            name = option_name(column.origin, options.main)
            if (
                table.name == options.main
                and column.name in draft.split.by
                and column.origin not in origins
                and name not in screened.suspects
            ):
                left_out[name] = (
                    "it identifies the rows or subjects of the split"
                    + f". If it is a quantity, add --keep {name}" * (column.dtype == "int")
                )
            elif column.origin not in origins:
                left_out.setdefault(name, _omission_reason(column, name, table, options))
            elif name not in screened.suspects:
                left_out.pop(name, None)
        left_out |= {
            option_name((table.name, n), options.main): why.rstrip(".")
            for n, why in table.left_out.items()
        }
    draft = replace(
        draft,
        left_out=left_out,
        suspects=screened.suspects,
        unused=unused,
        scores=screened.scores,
        findings=(
            *draft.findings,
            *screened.findings,
            *draft.split.findings,
            *draft.features.findings,
            *link_findings(paths, options.main, unused),
            *(finding for table in tables for finding in table.findings),
        ),
        assumptions=(*_column_assumptions(draft), *draft.assumptions),
    )
    require_options_used(draft, paths, options)
    return draft


def _used_origins(draft: Draft, tables: Sequence[Table]) -> Iterator[ColumnName]:
    main, views = draft.main, draft.features.views
    names = [name for view in views for name in view.join.columns]
    yield from (
        column.origin
        for column in (
            *draft.feature_columns(),
            *main.select(n for n in names if n in main.columns),
        )
    )
    for table, time in (*draft.sources().values(), *((each, "") for each in tables)):
        steps = [
            step.arguments.get(argument)
            for step in table.steps
            for argument in _CONSUMED_ARGUMENTS
            if step.function != "cast"
        ]
        source = table.steps[0].arguments["name"]
        yield from ((source, name) for name in (time, *steps, *table.time_parts) if name)
        yield from (table.columns[name].origin for name in [time] if name)


def _omission_reason(column: DraftColumn, name: str, table: Table, options: InitOptions) -> str:
    keep = f"add --keep {shlex.quote(name)}"
    reasons = (
        (column.distinct_count < 2, "it has only one value"),
        (column.is_list, "init does not derive features from lists in linked tables"),
        (column.dtype == "time", "it is a timestamp other than the table's event time"),
        (column.is_key or is_id_name(column.name), "it is an id"),
        (
            is_identifier(column),
            "it seems to be an id" + f". If it is a quantity, {keep}" * (column.dtype == "int"),
        ),
        (
            is_calendar_part(column.name),
            f"it seems to be part of a date. If it is a quantity, {keep}",
        ),
        (
            options.ahead and table.name == options.main,
            f"it may not be known that far ahead. If it is, {keep}",
        ),
        (
            column.dtype == "str" and not category_values(column),
            f"it has too many distinct values: {column.distinct_count:,} in "
            f"{column.non_null_count:,} cells",
        ),
    )
    return next(
        (text for applies, text in reasons if applies),
        "no feature of it would vary, or it is empty in the rows that are used",
    )


def _column_assumptions(draft: Draft) -> Iterator[str]:
    if draft.features.inputs:
        yield (
            f"All request columns are known before {draft.name}. If one is not, pass it to --drop."
        )
    views = [view for view in draft.features.views if view.table.name != draft.main.name]
    untimed = {
        c.origin[0]
        for view in views
        for c in view.reads
        if not view.time or c.origin[0] != view.table.name
    }
    if untimed:
        yield (
            f"The rows in {' and '.join(sorted(untimed))} were final before each outcome. If not, "
            "add a column with each row's write time, or remove the table from --data."
        )
    for name, time in {view.table.name: view.time for view in views if view.time}.items():
        yield f"The values in {name} were final as of {time}. If one was not, pass it to --drop."
