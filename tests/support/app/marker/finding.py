"""Looks for the marker values in a response, whatever its format."""

from __future__ import annotations

import gzip
import io
import re
import struct
import zipfile

import pyarrow as pa
import pyarrow.parquet as pq

from tests.support.app.marker.world import NUMBER, TEXT

_AS_TEXT = re.compile(rf"{TEXT}|(?<![\w.]){NUMBER:,}(?!\d)".replace(",", ",?").encode())
_AS_BYTES = [struct.pack(f"{order}{kind}", NUMBER) for order in "<>" for kind in "qd"]


def has_marker(content: bytes) -> bool:
    """Whether a text, table or archive has a marker."""
    if content.startswith(b"PAR1"):
        return has_marker(str(pq.read_table(io.BytesIO(content)).to_pydict()).encode())
    if content.startswith(b"ARROW1"):
        return has_marker(str(pa.ipc.open_file(content).read_all().to_pydict()).encode())
    if content.startswith(b"\x1f\x8b"):
        return has_marker(gzip.decompress(content))
    if content.startswith(b"PK"):
        with zipfile.ZipFile(io.BytesIO(content)) as archive:
            return any(has_marker(archive.read(name)) for name in archive.namelist())
    return bool(_AS_TEXT.search(content)) or any(each in content for each in _AS_BYTES)
