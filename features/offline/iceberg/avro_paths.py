"""Rewrites paths in Avro files, leaving all other record bytes unchanged.

Manifests are patched directly because PyIceberg's writer would drop unknown fields added by other
engines.
"""

from __future__ import annotations

import io
from collections.abc import Callable, Mapping
from typing import Any

from pyiceberg.avro.decoder import new_decoder
from pyiceberg.avro.encoder import BinaryEncoder
from pyiceberg.avro.file import SYNC_SIZE, AvroFile
from pyiceberg.avro.reader import StructReader
from pyiceberg.io import InputFile
from pyiceberg.types import StructType

type FieldEdits = Mapping[int, Callable[[Any], Any]]
"""Maps field ids to functions that transform the field's string or integer value."""
FILE_PATH_FIELD_ID, MANIFEST_PATH_FIELD_ID, MANIFEST_LENGTH_FIELD_ID = 100, 500, 501
"""Field ids of the specification."""


def edit_avro(file: InputFile, edits: FieldEdits) -> bytes:
    """Returns an Iceberg Avro file's content with ``edits`` applied to every record."""
    with file.open() as stream:
        content = stream.read()
    with AvroFile[Any](file) as avro:
        decoder, codec = avro.decoder, avro.header.compression_codec()
        encoder, buffer = _create_encoder(content[: decoder.tell()])
        struct = avro.schema.as_struct()
        while decoder.tell() < len(content):
            count, block = decoder.read_int(), decoder.read_bytes()
            records = codec.decompress(block) if codec else block
            new_records = _BlockEditor(records, edits).apply_edits(count, struct, avro.reader)
            encoder.write_int(count)
            encoder.write_bytes(codec.compress(new_records)[0] if codec else new_records)
            encoder.write(decoder.read(SYNC_SIZE))
    return buffer.getvalue()


class _BlockEditor:
    """Edits fields in one Avro block and copies all other bytes unchanged."""

    def __init__(self, content: bytes, edits: FieldEdits) -> None:
        self._content = content
        self._edits = edits
        self._decoder = new_decoder(content)
        self._encoder, self._buffer = _create_encoder(b"")
        self._copy_offset = 0

    def apply_edits(self, count: int, struct: StructType, reader: StructReader) -> bytes:
        """Returns the block's ``count`` records with the edits applied."""
        for _ in range(count):
            self._edit_struct(struct, reader)
        self._copy(len(self._content))
        return self._buffer.getvalue()

    def _edit_struct(self, struct: StructType, reader: StructReader) -> None:
        for field, (_, field_reader) in zip(struct.fields, reader.field_readers, strict=True):
            if field.field_id in self._edits:
                self._edit_field(field_reader, self._edits[field.field_id])
            elif isinstance(field_reader, StructReader):
                self._edit_struct(field.field_type, field_reader)
            else:
                field_reader.read(self._decoder)

    def _edit_field(self, reader: Any, edit: Callable[[Any], Any]) -> None:
        self._copy(self._decoder.tell())
        value = edit(reader.read(self._decoder))
        write = self._encoder.write_int if isinstance(value, int) else self._encoder.write_utf8
        write(value)
        self._copy_offset = self._decoder.tell()

    def _copy(self, end: int) -> None:
        self._encoder.write(self._content[self._copy_offset : end])
        self._copy_offset = end


def _create_encoder(prefix: bytes) -> tuple[BinaryEncoder, io.BytesIO]:
    buffer = io.BytesIO()
    buffer.write(prefix)
    return BinaryEncoder(buffer), buffer
