"""Describes the result of an ingestion."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tondo.app.data.features.service.load_remarks import count_rejections
from tondo.app.terminal.text import format_count

if TYPE_CHECKING:
    from tondo.app.data.features.results.loading import IngestResult


def format_ingest_result(
    result: IngestResult, repeated: str = "these files (--again reloads)"
) -> str:
    """Says where the rows went. ``repeated`` describes an input that was loaded before."""
    if result["nothingToDo"]:
        return f"nothing to do: {result['table']} already contains {repeated}"
    rejections = {
        **count_rejections(result),
        "in conflict with stored rows": result.get("conflicting", 0),
    }
    reasons = [f"{count} {reason}" for reason, count in rejections.items() if count > 0]
    rejected_note = f" (sent to the dead-letter table: {', '.join(reasons)})" if reasons else ""
    replaced_note = f", replacing {result['replaced']:,}" if result.get("replaced") else ""
    skipped_note = f"; {result['known']:,} more were already loaded" if result.get("known") else ""
    skipped_note += (
        f"; {result['duplicates']:,} more had a duplicate id" if result.get("duplicates") else ""
    )
    if erased_count := result.get("erased"):
        skipped_note += f"; left out {format_count(erased_count, 'row')} of erased entities"
    if skipped_files := result.get("skipped"):
        skipped_note += f"; skipped {format_count(len(skipped_files), 'file')} already loaded"
    rows = format_count(result["rows"], "row")
    return f"{rows} into {result['table']}{replaced_note}{rejected_note}{skipped_note}"
