"""Identifies the corrupt file after a failed scan, since Arrow's errors omit the path."""

from __future__ import annotations

from collections.abc import Iterable

import pyarrow as pa
import pyarrow.parquet as pq
from pyiceberg.io import FileIO

from tondo.features.errors import DamagedData
from tondo.features.system.lake_files import is_local


def check_readable(io: FileIO, locations: Iterable[str]) -> None:
    """Raises DamagedData for the first data file that cannot be decoded."""
    for location in locations:
        try:
            with io.new_input(location).open() as stream, pq.ParquetFile(stream) as file:
                for _ in file.iter_batches():
                    pass
        except (pa.ArrowInvalid, OSError) as error:
            # Arrow raises a plain OSError without an errno for a page that it cannot decode.
            # An object storage outage raises the same error.
            is_corrupt_page = type(error) is OSError and not error.errno and is_local(location)
            if isinstance(error, OSError) and not is_corrupt_page:
                return
            message = f"{location.removeprefix('file://')} is damaged: {error}"
            raise DamagedData(message, "Restore this file from a backup.") from error
