"""Rewrites paths in Avro files, leaving all other record bytes unchanged.

Manifests are patched directly because PyIceberg's writer would drop unknown fields added by other
engines.
"""

from __future__ import annotations

import io
from collections.abc import Callable, Mapping
from typing import Any, TypeAlias

from pyiceberg.avro.decoder import new_decoder
from pyiceberg.avro.encoder import BinaryEncoder
from pyiceberg.avro.file import SYNC_SIZE, AvroFile
from pyiceberg.avro.reader import StructReader
from pyiceberg.io import InputFile
from pyiceberg.types import StructType

Edits: TypeAlias = Mapping[int, Callable[[Any], Any]]
"""Maps field ids to functions that transform the field's string or integer value."""
FILE_PATH, MANIFEST_PATH, MANIFEST_LENGTH = 100, 500, 501
"""Field ids of the specification."""


def edit_avro(file: InputFile, edits: Edits) -> bytes:
    """Returns an Iceberg Avro file's content with ``edits`` applied to every record."""
    with file.open() as stream:
        content = stream.read()
    with AvroFile[Any](file) as avro:
        decoder, codec = avro.decoder, avro.header.compression_codec()
        encoder, buffer = _encoder(content[: decoder.tell()])
        struct = avro.schema.as_struct()
        while decoder.tell() < len(content):
            count, block = decoder.read_int(), decoder.read_bytes()
            records = codec.decompress(block) if codec else block
            new_records = _BlockEditor(records, edits).changed(count, struct, avro.reader)
            encoder.write_int(count)
            encoder.write_bytes(codec.compress(new_records)[0] if codec else new_records)
            encoder.write(decoder.read(SYNC_SIZE))
    return buffer.getvalue()


class _BlockEditor:
    """Edits fields in one Avro block and copies all other bytes unchanged."""

    def __init__(self, content: bytes, edits: Edits) -> None:
        self._content = content
        self._edits = edits
        self._decoder = new_decoder(content)
        self._encoder, self._out = _encoder(b"")
        self._copied = 0

    def changed(self, count: int, struct: StructType, reader: StructReader) -> bytes:
        """Returns the block's ``count`` records with the edits applied."""
        for _ in range(count):
            self._edit_struct(struct, reader)
        self._copy(len(self._content))
        return self._out.getvalue()

    def _edit_struct(self, struct: StructType, reader: StructReader) -> None:
        for field, (_, field_reader) in zip(struct.fields, reader.field_readers, strict=True):
            if field.field_id in self._edits:
                self._edit(field_reader, self._edits[field.field_id])
            elif isinstance(field_reader, StructReader):
                self._edit_struct(field.field_type, field_reader)
            else:
                field_reader.read(self._decoder)

    def _edit(self, reader: Any, edit: Callable[[Any], Any]) -> None:
        self._copy(self._decoder.tell())
        value = edit(reader.read(self._decoder))
        write = self._encoder.write_int if isinstance(value, int) else self._encoder.write_utf8
        write(value)
        self._copied = self._decoder.tell()

    def _copy(self, end: int) -> None:
        self._encoder.write(self._content[self._copied : end])
        self._copied = end


def _encoder(prefix: bytes) -> tuple[BinaryEncoder, io.BytesIO]:
    buffer = io.BytesIO()
    buffer.write(prefix)
    return BinaryEncoder(buffer), buffer
