"""Adds a ``Label`` to the spine of a join or a training set."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa

from tondo.app.access.roles import Identity
from tondo.app.catalog.row_origins import RowLineage
from tondo.app.data.features.service.derived_state import derived_table_warnings
from tondo.app.data.features.service.draft_sources import DraftSources
from tondo.app.data.features.service.large_work import create_join
from tondo.app.errors import BadInput, DamagedData
from tondo.app.installation.compose import Platform
from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.app.operations.permissions import scope_to_caller
from tondo.app.projects.user_code import check_draft_code, prepare_unapplied_code
from tondo.features.batch.queries import to_int64_array
from tondo.features.definitions.decoding import from_data
from tondo.features.definitions.labels import Label
from tondo.features.definitions.library import Library
from tondo.features.definitions.plan import ServicePlan
from tondo.features.definitions.serial import to_data
from tondo.features.findings import Finding
from tondo.features.labels.coverage import measure_coverage
from tondo.features.labels.engine import label_batches
from tondo.features.labels.plan import equivalent_view, label_plan
from tondo.features.labels.report import LabelReport
from tondo.features.language.composition import aggregations_in
from tondo.features.language.expressions import Aggregated, Col
from tondo.features.offline.checks.stored_review import stored_data_remarks
from tondo.features.offline.joining.snapshots import snapshots_as_of
from tondo.features.offline.joining.spine import spine_parts
from tondo.features.offline.outputs import write_tables
from tondo.features.offline.retrieval.label_maturity import gap_note
from tondo.features.offline.retrieval.splits import Split, reaches_later_split
from tondo.features.system.progress import ProgressCallback
from tondo.features.values.frozen import FrozenMap
from tondo.features.values.number_text import format_row_count

_COLUMN = "label"


@dataclass(frozen=True, slots=True)
class JoinLabel:
    """A label whose source the caller may read, and warnings about that source."""

    definition: Label
    remarks: tuple[Finding, ...] = ()

    def with_keys(self, plan: ServicePlan) -> ServicePlan:
        """Returns a plan for reading a spine, which also gives the label's keys their types."""
        return replace(plan, unread=FrozenMap(self.definition.key_types | plan.key_columns))

    def origin(self) -> RowLineage:
        """Returns the table and the columns that labeled rows have values from."""
        label, columns = self.definition, self.definition.keys
        picked = aggregations_in(label.outcome)[0]
        is_copy = picked.kind in ("first", "last", "min", "max", "mode")
        if is_copy and isinstance(label.outcome, Aggregated) and isinstance(picked.of, Col):
            columns[_COLUMN] = picked.of.name
        return RowLineage(label.source.table, columns)


def bind_label(
    platform: Platform,
    caller: Identity,
    library: Library,
    document: Any,
    *,
    inclusive: bool,
    has_regular_rows: bool,
) -> JoinLabel:
    """Parses a request's label, checks access to its source, and chooses its closed side."""
    try:
        label = from_data(document)
    except DamagedData, AttributeError, ValueError:
        label = None
    if not isinstance(label, Label):
        raise BadInput(
            "the label in the request cannot be read",
            "Send a Label, from a client that is no newer than the server.",
        )
    if inclusive and label.closed == "left" and not label.after:
        raise BadInput(
            "an event at a row's own time would count in both its features and its label",
            'Remove --inclusive, or set closed="right" on the label.',
        )
    if inclusive or has_regular_rows:
        label = label.with_default_closed("right" if inclusive else "left")
    platform = scope_to_caller(platform, caller)
    check_draft_code(platform, caller, [to_data(label)])  # in views that its source joins
    prepare_unapplied_code(platform, caller, [to_data(label)])
    sources = DraftSources(platform, caller, library)
    label = replace(label, source=sources.bind_source(label.source))
    sources.apply_erasures()
    return JoinLabel(label, tuple(sources.remarks))


def write_labeled_rows(
    platform: MetadataAndLake,
    label: JoinLabel,
    plan: ServicePlan,
    spine: Path,
    out: Path,
    on_progress: ProgressCallback,
    *,
    time_column: str,
    as_of: int | None,
    drop: bool,
    splits: Mapping[str, Split] | None,
) -> tuple[Mapping[str, int], list[Finding]]:
    """Writes the spine with a column ``label``. Returns the snapshots read, and remarks.

    ``drop`` omits the rows with a null label. A training set passes its ``splits``, and never
    gets immature rows or rows whose label reaches into a later split.
    """
    definition, lake = label.definition, platform.lake()
    join, now, snapshots = create_join(platform, on_progress), platform.clock.now(), None
    if as_of is not None:
        now, snapshots = min(now, as_of), snapshots_as_of(label_plan(definition), lake, as_of)
    coverage = measure_coverage(definition, lake, snapshots, now=now)
    report, gap_rows = LabelReport(definition, coverage), 0

    def read_spine() -> Iterator[pa.Table]:
        for rows in spine_parts(spine, label.with_keys(plan), time_column):
            if _COLUMN in rows.column_names:
                raise BadInput(f"the spine already has a column {_COLUMN!r}", "Rename it.")
            yield rows

    def labeled_parts() -> Iterator[pa.Table]:
        nonlocal report, gap_rows
        for part in label_batches(
            definition,
            read_spine,
            lake,
            coverage,
            time_column=time_column,
            join=join,
            scratch=out.parent,
        ):
            report, is_kept = part.report, np.asarray(part.values.is_valid()) | (not drop)
            if splits is not None:
                is_kept &= part.is_mature
                ends = to_int64_array(part.complete_at)
                is_in_gap = is_kept & reaches_later_split(part.rows, time_column, ends, splits)
                gap_rows += int(is_in_gap.sum())
                is_kept &= ~is_in_gap
            yield part.rows.append_column(_COLUMN, part.values).filter(pa.array(is_kept))

    write_tables(out, labeled_parts())
    remarks = _label_remarks(label, report, splits, gap_rows)
    remarks += derived_table_warnings(platform, [definition.source], coverage.snapshots)
    remarks += stored_data_remarks([equivalent_view(definition)], lake, coverage.snapshots)
    return coverage.snapshots, remarks


def _label_remarks(
    label: JoinLabel, report: LabelReport, splits: Mapping[str, Split] | None, gap_rows: int
) -> list[Finding]:
    """Describes the labels and the omitted rows. Raises BadInput if a set would have no row."""
    remarks = [*label.remarks, *report.notes(), *report.warnings()]
    if splits is not None and report.mature < report.rows:
        if not report.mature:
            raise BadInput("no row has a complete label", " ".join(map(str, remarks)))
        count = format_row_count(report.rows - report.mature)
        remarks.append(
            Finding(
                "row-selection", f"The training set omits the {count} without a complete label."
            )
        )
    if gap_rows:
        remarks.append(gap_note(gap_rows))
    return remarks
