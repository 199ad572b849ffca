"""Applies the example's definitions and ingests its flights."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from tondo.app.client.local import local_store
from tondo.app.data.features import ingest_files
from tondo.examples.demo.report import DemoStepResult
from tondo.examples.demo.stage import PROJECT_DIR, SOURCES, DemoContext
from tondo.examples.flights.prepare import write_sources
from tondo.features.durations import SECOND
from tondo.features.offline.ingest import IngestReport


@dataclass(frozen=True, slots=True)
class ApplyStepResult(DemoStepResult):
    """The number of resources in the project, and how many were new or changed."""

    resources: int
    changed: int

    @property
    def held(self) -> bool:
        """Whether the project has resources."""
        return self.resources > 0

    @property
    def lines(self) -> tuple[str, ...]:
        """A report line with the total and changed resource counts."""
        change_summary = f"{self.changed} new or changed" if self.changed else "all up to date"
        return (
            f"{self.resources} definitions and resources in examples/flights: {change_summary}",
        )


@dataclass(frozen=True, slots=True)
class IngestStepResult(DemoStepResult):
    """The total and newly added row counts for each lake table."""

    rows: Mapping[str, int]
    added: Mapping[str, int]
    rejected: int

    @property
    def held(self) -> bool:
        """Whether every table has rows and no row was rejected."""
        return all(self.rows.values()) and not self.rejected

    @property
    def lines(self) -> tuple[str, ...]:
        """Report lines with the added, total and rejected row counts."""
        tables = ", ".join(f"{name} {count:,}" for name, count in self.rows.items())
        new_rows = sum(self.added.values())
        added_summary = (
            f"{new_rows:,} rows added" if new_rows else "the files were already ingested"
        )
        rejection_lines = [f"{self.rejected:,} rows were rejected"] if self.rejected else []
        return (added_summary, tables, *rejection_lines)


def apply_definitions(context: DemoContext) -> ApplyStepResult:
    """Applies the project, as ``tondo apply examples/flights`` does."""
    changes = local_store(context.platform).apply(PROJECT_DIR)["changes"]
    kept = [change for change in changes if change["action"] != "delete"]
    return ApplyStepResult(len(kept), sum(change["action"] != "unchanged" for change in changes))


def ingest_example_data(context: DemoContext) -> IngestStepResult:
    """Writes the example's files and ingests them, one snapshot per table."""
    context.advance("preparing the 2013 flight data", 0, 0)
    files = write_sources(context.sources)
    lake, library = context.platform.lake(), context.platform.library()
    reports = {name: _ingest(context, name, files[name]) for name in SOURCES}
    return IngestStepResult(
        rows={name: lake.describe(library.source(name).table).rows for name in SOURCES},
        added={name: report.rows for name, report in reports.items()},
        rejected=sum(report.refused + report.malformed for report in reports.values()),
    )


def _ingest(context: DemoContext, name: str, file: Path) -> IngestReport:
    platform = context.platform
    return ingest_files(
        platform,
        platform.library().source(name),
        [file],
        clock=platform.clock,
        progress=context.advance,
        future_tolerance=platform.settings.lake.future_tolerance_s * SECOND,
    )
