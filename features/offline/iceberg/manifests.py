"""Reads manifests and their lists, building the Avro decoder only once for each schema.

PyIceberg builds it for every file, which takes much longer than decoding a small manifest.
"""

from __future__ import annotations

import json
from functools import lru_cache
from typing import Any

from pyiceberg import manifest as iceberg
from pyiceberg.avro.decoder import new_decoder
from pyiceberg.avro.file import META_SCHEMA, AvroFile, AvroFileHeader
from pyiceberg.avro.reader import Reader
from pyiceberg.avro.resolver import construct_reader, resolve_reader
from pyiceberg.io import FileIO
from pyiceberg.manifest import ManifestEntry, ManifestEntryStatus, ManifestFile
from pyiceberg.utils.schema_conversion import AvroSchemaConversion

_HEADER_READER = construct_reader(META_SCHEMA, {-1: AvroFileHeader})
_LAYOUTS = {
    ManifestFile: (
        iceberg.MANIFEST_LIST_FILE_SCHEMAS[iceberg.DEFAULT_READ_VERSION],
        {-1: ManifestFile, 508: iceberg.PartitionFieldSummary},
        {517: iceberg.ManifestContent},
    ),
    ManifestEntry: (
        iceberg.MANIFEST_ENTRY_SCHEMAS[iceberg.DEFAULT_READ_VERSION],
        {-1: ManifestEntry, 2: iceberg.DataFile},
        {0: ManifestEntryStatus, 101: iceberg.FileFormat, 134: iceberg.DataFileContent},
    ),
}
"""Each record's schema, and its classes and enums by the field ids of Iceberg's specification."""


def read_manifest_list(io: FileIO, location: str) -> list[ManifestFile]:
    """Returns the manifests of a snapshot."""
    return _read_records(io, location, ManifestFile)


def read_entries(io: FileIO, manifest: ManifestFile) -> list[ManifestEntry]:
    """Returns a manifest's entries, including those of deleted files."""
    entries = _read_records(io, manifest.manifest_path, ManifestEntry)
    return [iceberg._inherit_from_manifest(entry, manifest) for entry in entries]


def read_live_entries(io: FileIO, manifest: ManifestFile) -> list[ManifestEntry]:
    """Returns a manifest's entries, except those of deleted files."""
    return [e for e in read_entries(io, manifest) if e.status != ManifestEntryStatus.DELETED]


def _read_records(io: FileIO, location: str, record_type: type) -> list[Any]:
    file = AvroFile(io.new_input(location))
    with file.input_file.open() as stream:
        file.decoder = new_decoder(stream.read())
    file.header = _HEADER_READER.read(file.decoder)
    file.reader = _reader(file.header.meta.get("avro.schema", ""), record_type)
    return list(file)


@lru_cache(maxsize=64)
def _reader(avro_schema: str, record_type: type) -> Reader:
    file_schema = AvroSchemaConversion().avro_to_iceberg(json.loads(avro_schema))
    return resolve_reader(file_schema, *_LAYOUTS[record_type])
