"""Results of previewing and ingesting files."""

from typing import Any, NotRequired, TypedDict

from tondo.features.findings.finding import FindingData


class PreviewedColumn(TypedDict):
    """A column's type and sample values.

    If the type could not be determined, ``type`` is null and ``why`` contains the reason.
    """

    name: str
    type: str | None
    values: list[Any]
    why: str
    hint: str


class FilePreview(TypedDict):
    """A preview of a parsed file. ``schema`` and ``expect`` are suggested code, or empty."""

    file: str
    form: str
    columns: list[PreviewedColumn]
    schema: str
    expect: str


class IngestResult(TypedDict):
    """The row counts, skipped files and ignored columns of an ingestion.

    ``known``, ``doubled`` and ``replaced`` are only set for direct loads. ``late`` and
    ``duplicates`` are only set for stream loads. ``leftOut`` maps each ignored column to the
    reason. ``erased`` counts the rows that an erasure keeps out.
    """

    table: str
    rows: int
    known: NotRequired[int]
    doubled: NotRequired[int]
    replaced: NotRequired[int]
    refused: int
    malformed: int
    late: NotRequired[int]
    duplicates: NotRequired[int]
    snapshot: int | None
    nothingToDo: bool
    skipped: list[str]
    ignored: list[str]
    leftOut: dict[str, str]
    findings: list[FindingData]
    conflicting: NotRequired[int]
    erased: NotRequired[int]
    brokenRules: NotRequired[dict[str, int]]
    replacedAll: NotRequired[bool]
    toMaterialize: NotRequired[list[str]]
