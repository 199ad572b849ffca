"""Runs the stages that draft a project from tables."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

from tondo.features.durations import duration
from tondo.features.findings.finding import Finding, run_checks
from tondo.features.findings.reporting import FindingError
from tondo.training.drafting.checks.tables import TABLE_CHECKS
from tondo.training.drafting.events.findings import describe_rows
from tondo.training.drafting.events.stage import draft_events
from tondo.training.drafting.label_column import draft_label_column
from tondo.training.drafting.options.arguments import InitArguments, as_list, split_names
from tondo.training.drafting.options.event_labels import (
    SUM_PREFIX,
    reject_duration_as_scope,
)
from tondo.training.drafting.prepare.event_time import time_option_columns
from tondo.training.drafting.prepare.stage import prepare_tables
from tondo.training.drafting.read.stage import read_tables
from tondo.training.drafting.read.table_files import TablePaths
from tondo.training.drafting.read.unread_input import (
    unread_file_findings,
    unused_option_findings,
)
from tondo.training.drafting.resolve.stage import resolve_options
from tondo.training.drafting.write.report import build_report
from tondo.training.drafting.write.stage import (
    DraftedProject,
    assemble_project,
)


def draft_project(name: str, data: TablePaths, predict: str, **typed: Any) -> DraftedProject:
    """Drafts a project without writing anything.

    ``typed`` are the other fields of ``InitArguments``. Raises BadInput or NotFound if the input is
    invalid.
    """
    arguments = InitArguments(predict, **typed)
    reject_duration_as_scope(as_list(arguments.within))
    tables = read_tables(
        data,
        arguments.format,
        time=time_option_columns(as_list(arguments.time)),
        # A summed column must not be mistaken for times either.
        predict=predict.partition(SUM_PREFIX)[2] if arguments.horizon else predict,
        codes=split_names(arguments.ids),
        drop=split_names(arguments.drop),
    )
    options = resolve_options(tables, arguments)
    prepared = prepare_tables(tables, options)
    rows, commands, events = "", ["tondo deploy"], None
    if options.events:
        events = draft_events(prepared, options.events, options)
        draft = events.draft
        rows, step = describe_rows(events.label, events.sample), events.sample.backtest_step
        every = f"{events.label.months(step)}mo" if events.label.months(step) else duration(step)
        commands.append(f"tondo backtest {name}.{draft.name} --every {every}")
    else:
        draft = draft_label_column(prepared, options)
    paths = [p for each in data.values() for p in each] if isinstance(data, Mapping) else data
    findings = [
        *draft.findings,
        *run_checks(TABLE_CHECKS, draft),
        *unread_file_findings(paths, [file for table in tables for file in table.files]),
        *unused_option_findings(arguments.format, tables),
    ]
    _stop_on_proofs(findings)
    report = build_report(draft, options, findings, rows, commands)
    return assemble_project(name, events or draft, report, tables, prepared.distinct)


def _stop_on_proofs(findings: Iterable[Finding]) -> None:
    """Refuses data that the project could not load. There is no project yet to acknowledge it."""
    if proofs := [each for each in dict.fromkeys(findings) if each.severity == "error"]:
        more = f" (and {len(proofs) - 1:,} more problems)" if proofs[1:] else ""
        first = proofs[0]
        raise FindingError(
            f"nothing was written, because of {first.code}\n{first.message}{more}", first.hint
        )
