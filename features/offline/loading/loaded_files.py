"""Tracks the files loaded into a table, and decides which files a load skips."""

from __future__ import annotations

import hashlib
import json
from collections import Counter
from collections.abc import Iterable, Iterator, Set
from dataclasses import dataclass

from tondo.features.definitions.sources import Source
from tondo.features.findings import Finding
from tondo.features.offline.lake import (
    FILE_DIGEST_PREFIX,
    MARK_PREFIX,
    OFFSET_COLUMN,
    PARTITION_COLUMN,
    Lake,
    TableInfo,
)
from tondo.features.offline.tables.maintenance import EXPIRED
from tondo.features.reading.format import Format

_SUPERSEDED_KEY = f"{MARK_PREFIX}superseded"
"""The summary key that lists the files superseded by ``--replace all``."""
_SHORT_DIGEST_SLICE = slice(len(FILE_DIGEST_PREFIX), len(FILE_DIGEST_PREFIX) + 16)
"""The part of a digest stored under ``_SUPERSEDED_KEY``. Every later snapshot repeats it."""
_FORMATS_KEY = f"{MARK_PREFIX}formats"
"""The summary key that lists hashes of the read options used by past loads."""
_UNFILLED_KEY = f"{MARK_PREFIX}unfilled"
"""The summary key that lists columns missing from the source during a past load."""
_REVERT_REMARK = Finding(
    "already-loaded",
    "these files were loaded before, and their values now replace those of later loads",
)


@dataclass(frozen=True, slots=True)
class SkippedFiles:
    """The digests of previously loaded files to skip, with any related warnings."""

    digests: frozenset[str] = frozenset()
    remarks: tuple[Finding, ...] = ()


def files_to_skip(
    lake: Lake,
    table: TableInfo,
    source: Source,
    input_digests: Iterable[str],
    format: Format,
    *,
    has_folder: bool,
) -> SkippedFiles:
    """Identifies previously loaded files by digest.

    For a facts source, passing only files that predate the latest load reverts to their values, so
    nothing is skipped. Old files are still skipped if they are in a folder or are passed with a
    newer file, to avoid undoing later changes by accident.
    """
    digest_counts = Counter(input_digests)
    digests = set(digest_counts)
    loaded_digests = file_digests(table.digests) & digests
    if not loaded_digests:
        return SkippedFiles()
    snapshots = lake.history(source.table).snapshots
    loads = [(s.kind, files) for s in snapshots if (files := file_digests(s.digest.split()))]
    latest_digests = loads[-1][1] if loads else frozenset()
    if (
        source.has_facts
        and loaded_digests == digests
        and not (has_folder or latest_digests & digests)
    ):
        return SkippedFiles(remarks=(_REVERT_REMARK,))
    intact_digests, seen_digests = set(loaded_digests), set[str]()
    for kind, files in loads:
        # A correction that is among the files themselves is meant to override the older ones.
        if (source.has_facts or kind == "replace") and (files - digests or files & seen_digests):
            intact_digests.clear()
        intact_digests |= files
        seen_digests |= files
    if source.has_facts:  # a new file may repeat an old one, because its values have returned
        intact_digests -= {
            digest for digest in loaded_digests - latest_digests if digest_counts[digest] > 1
        }
    is_intact = loaded_digests <= intact_digests & current_digests(table)
    return SkippedFiles(
        loaded_digests, tuple(_skipped_file_remarks(table, source, format, is_intact=is_intact))
    )


def _skipped_file_remarks(
    table: TableInfo, source: Source, format: Format, *, is_intact: bool
) -> Iterator[Finding]:
    if not is_intact and source.has_facts:
        yield Finding(
            "already-loaded",
            "skipped files whose content was loaded before, but later loads may have changed "
            "their values",
            "To restore a file's values, load it with --again",
            subject=source.name,
        )
    elif not is_intact:
        yield Finding(
            "already-loaded",
            "skipped files that were loaded before, but rows have been replaced since",
            "To revert to these files, repeat the command with --replace all, or replace only "
            "the time range that they cover",
            subject=source.name,
        )
    if has_other_options(table, format):
        yield Finding(
            "already-loaded",
            f"{source.table} contains rows that were loaded with different options, and "
            "skipped files are not reloaded. "
            + ("To add another sheet of a loaded workbook, use --again. " if format.sheet else "")
            + "To apply the new options, load all files with --replace all",
            subject=source.name,
        )


def has_other_options(table: TableInfo, format: Format) -> bool:
    """Checks whether any of a table's rows were loaded with other read options."""
    return bool({*table.summary.get(_FORMATS_KEY, "").split()} - {_hash_file_format(format)})


def marks_for_append(table: TableInfo, source: Source, format: Format) -> dict[str, str]:
    """Returns the snapshot summary entries for an append."""
    formats = {*table.summary.get(_FORMATS_KEY, "").split(), _hash_file_format(format)}
    unfilled_names = {*unfilled_columns(table), *undeclared_columns(table, source)}
    return {_FORMATS_KEY: " ".join(sorted(formats)), **_unfilled_mark(table, unfilled_names)}


def marks_for_replace_all(
    table: TableInfo, source: Source, digests: Iterable[str], format: Format
) -> dict[str, str]:
    """Returns the summary entries for a load that replaces all of a table's rows."""
    superseded_digests = sorted(
        d[_SHORT_DIGEST_SLICE] for d in file_digests(table.digests) - {*digests}
    )
    marks = {
        _SUPERSEDED_KEY: " ".join(superseded_digests) or "-",
        _FORMATS_KEY: _hash_file_format(format),
    }
    if source.keep is not None or EXPIRED in table.summary:
        marks[EXPIRED] = ""
    return marks | _unfilled_mark(table, {*undeclared_columns(table, source)})


def undeclared_columns(table: TableInfo, source: Source) -> list[str]:
    """Returns the table's columns that the source does not declare."""
    return [
        n for n in table.schema.names if n not in (*source.columns, PARTITION_COLUMN, OFFSET_COLUMN)
    ]


def unfilled_columns(table: TableInfo) -> list[str]:
    """Returns the columns that a load left null because its source did not declare them."""
    return list(json.loads(table.summary.get(_UNFILLED_KEY, "[]")))


def _unfilled_mark(table: TableInfo, columns: Set[str]) -> dict[str, str]:
    return (
        {_UNFILLED_KEY: json.dumps(sorted(columns))}
        if columns or _UNFILLED_KEY in table.summary
        else {}
    )


def _hash_file_format(format: Format) -> str:
    text = json.dumps(format.given(), sort_keys=True, default=dict)
    return hashlib.sha256(text.encode()).hexdigest()[:8]


def file_digests(digests: Iterable[str]) -> frozenset[str]:
    """Extracts the file digests from a table's recorded digests."""
    return frozenset(d.partition("@")[0] for d in digests if d.startswith(FILE_DIGEST_PREFIX))


def current_digests(table: TableInfo) -> frozenset[str]:
    """Returns the digests of files loaded since the last full replacement."""
    superseded_digests = set(table.summary.get(_SUPERSEDED_KEY, "").split())
    return frozenset(
        d for d in file_digests(table.digests) if d[_SHORT_DIGEST_SLICE] not in superseded_digests
    )
