"""Finds the files in a project's ``data`` folder that ``tondo deploy`` would load."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path

from pydantic import BaseModel, ConfigDict

from tondo.features.definitions.sources import Source
from tondo.features.offline.ingest import partitioned_digest
from tondo.features.offline.lake import Lake
from tondo.features.offline.loading.loaded_files import current_digests, file_digests
from tondo.features.reading.files import file_digest, list_data_files, source_paths


class DataFileSummary(BaseModel):
    """A source's file in a project, with the partition values that its folders give it."""

    model_config = ConfigDict(extra="forbid")

    source: str
    path: str
    digest: str
    partitions: dict[str, str | None] = {}


def summarize_data(project: Path, sources: Iterable[str]) -> Iterator[DataFileSummary]:
    """Describes the project's files for each of the sources."""
    for source in sources:
        for root in source_paths(project, source):
            for file in list_data_files([root]) if root.is_file() or any(root.iterdir()) else ():
                yield DataFileSummary(
                    source=source,
                    path=f"data/{root.name}" + (f"/…/{file.path.name}" if root.is_dir() else ""),
                    digest=file_digest(file.path),
                    partitions=dict(file.folders),
                )


def describe_unloaded(lake: Lake, source: Source, files: Sequence[DataFileSummary]) -> str:
    """Says which of a source's files differ from its table, or returns "" if none does."""
    if not files or source.at is not None or source.table not in lake.tables():
        return ""
    loaded = current_digests(lake.describe(source.table))
    paths = [file.path for file in files if loaded.isdisjoint(_possible_digests(source, file))]
    if not paths and source.has_facts:  # loading an older file again restores its values
        loads = [file_digests(s.digest.split()) for s in lake.history(source.table).snapshots]
        latest = next(filter(None, reversed(loads)), frozenset[str]())
        if not latest <= {each for file in files for each in _possible_digests(source, file)}:
            paths = [file.path for file in files]
    if not paths:
        return ""
    others = f" and {len(paths) - 1:,} more" if len(paths) > 1 else ""
    return (
        f"tondo deploy would load {paths[0]}{others} into {source.table}, but a replay reads only "
        "the lake. Load the data under another source's name, or remove it from the project."
    )


def _possible_digests(source: Source, file: DataFileSummary) -> set[str]:
    """A partition's value is part of the digest unless the file has that column itself."""
    values = {name: value for name, value in file.partitions.items() if name in source.columns}
    return {file.digest, partitioned_digest(file.digest, values)}
