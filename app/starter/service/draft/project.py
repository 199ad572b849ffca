"""Implements ``tondo init --data``: runs the stages, and writes the project."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

from tondo.app.starter.service.draft.checks.tables import TABLE_CHECKS
from tondo.app.starter.service.draft.events.findings import describe_rows
from tondo.app.starter.service.draft.events.stage import draft_events
from tondo.app.starter.service.draft.label_column import draft_label_column
from tondo.app.starter.service.draft.options.arguments import InitArguments, as_list, split_names
from tondo.app.starter.service.draft.options.event_labels import (
    SUM_PREFIX,
    reject_duration_as_scope,
)
from tondo.app.starter.service.draft.prepare.event_time import time_option_columns
from tondo.app.starter.service.draft.prepare.stage import prepare_tables
from tondo.app.starter.service.draft.read.stage import read_tables
from tondo.app.starter.service.draft.read.table_files import TablePaths
from tondo.app.starter.service.draft.read.unread_input import (
    unread_file_findings,
    unused_option_findings,
)
from tondo.app.starter.service.draft.resolve.stage import resolve_options
from tondo.app.starter.service.draft.write.report import DraftReport, build_report
from tondo.app.starter.service.draft.write.stage import column_files, event_files, write_project
from tondo.app.starter.service.rollback import undone_on_error
from tondo.features.durations import duration
from tondo.features.findings.finding import Finding, run_checks
from tondo.features.findings.reporting import FindingError


def draft_project(
    folder: Path, name: str, data: TablePaths, predict: str, **typed: Any
) -> DraftReport:
    """Generates a project, copies the data into it and returns a report.

    ``typed`` are the other fields of ``InitArguments``. Raises BadInput or NotFound before writing
    anything if the input is invalid.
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
    rows, commands = "", ["tondo deploy"]
    if options.events:
        events = draft_events(prepared, options.events, options)
        draft, code = events.draft, event_files(events, name)
        rows, step = describe_rows(events.label, events.sample), events.sample.backtest_step
        every = f"{events.label.months(step)}mo" if events.label.months(step) else duration(step)
        commands.append(f"tondo backtest {name}.{draft.name} --every {every}")
    else:
        draft = draft_label_column(prepared, options)
        code = column_files(draft, name)
    paths = [p for each in data.values() for p in each] if isinstance(data, Mapping) else data
    findings = [
        *draft.findings,
        *run_checks(TABLE_CHECKS, draft),
        *unread_file_findings(paths, [file for table in tables for file in table.files]),
        *unused_option_findings(arguments.format, tables),
    ]
    _stop_on_proofs(findings)
    report = build_report(draft, options, findings, rows, commands)
    with undone_on_error(folder):
        write_project(folder, name, draft, code, report, tables, prepared.distinct)
    return report


def _stop_on_proofs(findings: Iterable[Finding]) -> None:
    """Refuses data that the project could not load. There is no project yet to acknowledge it."""
    if proofs := [each for each in dict.fromkeys(findings) if each.severity == "error"]:
        more = f" (and {len(proofs) - 1:,} more problems)" if proofs[1:] else ""
        first = proofs[0]
        raise FindingError(
            f"nothing was written, because of {first.code}\n{first.message}{more}", first.hint
        )
