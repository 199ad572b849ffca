"""Opens DuckDB with access to only the given files. The SQL process imports little else."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from contextvars import ContextVar
from typing import Any, NamedTuple

import duckdb

from tondo.features.derived.remote_paths import REMOTE_PREFIX, encode_url
from tondo.features.errors import Unavailable

_SQL_TYPES = {
    "bool": "BOOLEAN",
    "float": "DOUBLE",
    "int": "BIGINT",
    "str": "VARCHAR",
    "time": "TIMESTAMPTZ",
    "naive": "TIMESTAMP",
    "null": '"NULL"',
}


class Limits(NamedTuple):
    """DuckDB's threads and bytes of memory. By default, all cores and 40% of the memory."""

    threads: int | None = None
    memory: float | None = None


RESERVED = ContextVar("tondo_sql_limits", default=Limits())  # noqa: B039
"""The resources that the running task has reserved on its node."""


def connect(paths: Sequence[str], folders: Sequence[str], limits: Limits | None = None) -> Any:
    """Returns a connection in UTC that can use only these files and folders.

    It spills into the first folder. ``limits`` defaults to what the running task has reserved.
    """
    limits = limits or RESERVED.get()
    connection: Any = duckdb.connect(
        config={
            "autoinstall_known_extensions": False,
            "autoload_known_extensions": False,
            "allow_persistent_secrets": False,
            "python_enable_replacements": False,
            "preserve_insertion_order": False,
            "temp_directory": f"{folders[0]}/spill",
            **({"threads": limits.threads} if limits.threads else {}),
        }
    )
    if any("://" in path for path in paths):
        from tondo.features.derived.remote_files import RemoteFiles

        connection.register_filesystem(RemoteFiles())
    memory = f"{limits.memory}B"
    if limits.memory is None:
        (default,) = connection.execute("SELECT current_setting('memory_limit')").fetchone()
        amount, unit = default.split()
        memory = f"{float(amount) / 2}{unit}"
    connection.execute(f"""
        SET GLOBAL TimeZone = 'UTC';
        SET GLOBAL Calendar = 'gregorian';
        SET enable_progress_bar = false;
        SET memory_limit = {literal(memory)};
        SET allowed_paths = {path_list(paths)};
        SET allowed_directories = {path_list(folders)};
        SET enable_external_access = false;
        SET lock_configuration = true;
    """)
    return connection


def raise_storage_error(error: duckdb.Error) -> None:
    """Raises Unavailable if a query failed because the object storage did.

    DuckDB keeps only the text of a file system's error. If it cannot open a file, it tries the
    path as a folder, which is not allowed.
    """
    text = str(error)
    reason = re.search(r"^(OSError|FileNotFoundError): (.*)", text, re.MULTILINE)
    is_unopened = isinstance(error, duckdb.PermissionException) and REMOTE_PREFIX in text
    if is_unopened or (reason and type(error) is duckdb.Error):
        raise Unavailable(
            "cannot read a data file from the object storage"
            + (f": {reason[2]}" if reason else ""),
            "Try again, or run: tondo doctor",
        ) from None


def quote(name: str) -> str:
    """Quotes a SQL identifier."""
    return '"' + name.replace('"', '""') + '"'


def literal(text: str) -> str:
    """Quotes a SQL string."""
    return "'" + text.replace("'", "''") + "'"


def time_literal(time: int) -> str:
    """Formats UTC µs as a SQL constant."""
    return f"make_timestamptz({int(time)}::BIGINT)"


def in_ranges(column: str, ranges: Iterable[Sequence[int]] | None) -> str:
    """Returns the condition that a time column is in one of the ranges. None is all times."""
    if ranges is None:
        return "true"
    terms = (
        f"{quote(column)} >= {time_literal(start)} AND {quote(column)} < {time_literal(end)}"
        for start, end in ranges
    )
    return f"({' OR '.join(terms) or 'false'})"


def path_list(paths: Iterable[str]) -> str:
    """Formats paths and URLs as a SQL list."""
    names = (encode_url(path) if "://" in path else path for path in paths)
    return f"[{', '.join(map(literal, names))}]"


def sql_type(dtype: str) -> str:
    """Returns the DuckDB type for a logical type, or for ``naive`` times."""
    if dtype.startswith("list<"):
        return f"{sql_type(dtype[5:-1])}[]"
    if dtype.startswith("map<str,"):
        return f"MAP(VARCHAR, {sql_type(dtype[8:-1])})"
    return _SQL_TYPES[dtype]
