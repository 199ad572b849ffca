"""Finds the files that a Spark streaming query wrote but never committed.

A failed task leaves its files next to the others, and its retry writes the same rows again. Only
the log in ``_spark_metadata`` tells them apart.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from pathlib import PurePosixPath
from urllib.parse import unquote

import orjson
from pyarrow.fs import FileSystem

from tondo.features.errors import BadInput
from tondo.features.reading.table_formats import list_file_names

UNCOMMITTED_REASON = "Spark has not committed these files to _spark_metadata"
_BATCH_PATTERN = re.compile(r"(\d+)(\.compact)?")


def commit_filter(storage: FileSystem, folder: PurePosixPath) -> Callable[[str], bool]:
    """Returns a predicate for the names of files in a table's folder, or in one of its partitions.

    Without a log, all files count as committed. Raises BadInput if the log is damaged.
    """
    while "=" in folder.name:
        folder = folder.parent
    log = folder / "_spark_metadata"
    batches = list(filter(None, map(_BATCH_PATTERN.fullmatch, list_file_names(storage, log))))
    if not batches:
        return lambda name: True
    first = max((int(batch[1]) for batch in batches if batch[2]), default=0)
    names = set[str]()  # each has a UUID, and unlike a path it survives a move of the folder
    for path in (log / batch[0] for batch in batches if int(batch[1]) >= first):
        try:
            with storage.open_input_stream(str(path)) as stream:
                _version, *lines = stream.read().splitlines()
            names.update(unquote(orjson.loads(line)["path"].rpartition("/")[2]) for line in lines)
        except ValueError, KeyError, TypeError:
            hint = "Restore the log, or copy the files that you need to another folder."
            raise BadInput(f"{path} is not a valid log of a Spark stream", hint) from None
    return names.__contains__
