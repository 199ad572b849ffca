"""Writes result files atomically, choosing the format by file extension."""

from __future__ import annotations

import errno
import itertools
import os
import uuid
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import pyarrow as pa
import pyarrow.csv as csv
import pyarrow.parquet as pq

from tondo.features.errors import BadInput, Unavailable
from tondo.features.system.files import atomic_write, unique_temp_path
from tondo.features.system.lake_files import is_local
from tondo.features.system.storage import open_storage


def check_output(path: Path, schema: pa.Schema | None = None) -> None:
    """Validates an output path before any work starts. Raises BadInput if it is invalid.

    If ``schema`` is given, also rejects nested columns for CSV output.
    """
    if path.suffix.lower() not in OUTPUT_SUFFIXES:
        raise BadInput(
            f"{path.name} cannot be written: {path.suffix or 'no suffix'} is not a known file type",
            f"Use {' or '.join(OUTPUT_SUFFIXES)}.",
        )
    if path.is_dir():
        raise BadInput(f"{path} is a folder", f"Pass a file, such as {path / 'features.parquet'}.")
    if not path.absolute().parent.is_dir():
        raise BadInput(f"folder {path.absolute().parent} not found", "Create it first.")
    if schema is not None and path.suffix.lower() == ".csv":
        for field in schema:
            if pa.types.is_nested(field.type):
                message = f"CSV cannot hold the lists or maps of {field.name!r}"
                raise BadInput(message, "Use .parquet.")


def check_writable(path: Path) -> None:
    """Raises OSError if ``path`` is not writable.

    Unlike a failed atomic write, this reports the real path instead of a temporary path.
    """
    folder = path.absolute().parent
    if path.is_dir():
        code, bad_path = errno.EISDIR, path
    elif not folder.is_dir():
        code, bad_path = errno.ENOTDIR if folder.exists() else errno.ENOENT, folder
    elif not os.access(folder, os.W_OK):
        code, bad_path = errno.EACCES, folder
    else:
        return
    raise OSError(code, os.strerror(code), str(bad_path))


def write_tables(path: Path, tables: Iterable[pa.Table]) -> int:
    """Writes tables to a single file atomically and returns the row count.

    The output is deterministic and uses the first table's schema. Raises BadInput for an empty or
    unsupported schema, or Unavailable on an I/O error.
    """
    check_output(path)
    table_iter = map(_prepare_for_csv, tables) if path.suffix.lower() == ".csv" else iter(tables)
    first_table = next(table_iter, None)
    if first_table is None or not first_table.num_columns:
        raise BadInput(
            f"cannot write {path.name}: the data has no columns",
            "Check that the input is not empty.",
        )
    check_output(path, first_table.schema)
    if path.suffix.lower() == ".parquet":
        _check_parquet(first_table.schema)
    open_writer, row_count = _WRITERS[path.suffix.lower()], 0
    with atomic_output(path) as temp_path, open_writer(temp_path, first_table.schema) as writer:
        for table in itertools.chain([first_table], table_iter):
            writer.write_table(table.cast(first_table.schema))
            row_count += table.num_rows
    return row_count


def _check_parquet(schema: pa.Schema) -> None:
    """Raises BadInput for column types that Parquet cannot store, such as empty structs."""
    for field in schema:
        if pa.types.is_nested(field.type) or pa.types.is_interval(field.type):
            try:
                pq.ParquetWriter(pa.BufferOutputStream(), pa.schema([field])).close()
            except pa.ArrowNotImplementedError:
                message = f"column {field.name!r} has type {field.type}, which Parquet cannot store"
                raise BadInput(message, "Remove that column from the rows.") from None


def _prepare_for_csv(table: pa.Table) -> pa.Table:
    """Converts UUIDs and durations to strings. Raises BadInput for unsupported types."""
    for index, field in enumerate(table.schema):
        is_duration = pa.types.is_interval(field.type) or pa.types.is_duration(field.type)
        if pa.types.is_primitive(field.type) and not is_duration:
            continue
        if pa.types.is_nested(field.type) or field.type == pa.string():
            continue  # check_output rejects nested types
        try:
            table = table.set_column(index, field.name, _to_csv_column(table.column(index)))
        except pa.ArrowInvalid, pa.ArrowNotImplementedError:
            message = f"CSV cannot hold column {field.name!r} of type {field.type}"
            raise BadInput(message, "Use .parquet.") from None
    return table


def _to_csv_column(values: pa.ChunkedArray) -> pa.ChunkedArray | pa.Array:
    if values.type == pa.uuid():
        return pa.array([id and str(id) for id in values.to_pylist()], pa.string())
    if pa.types.is_duration(values.type):  # a bare number would not say its unit
        unit, counts = values.type.unit, values.cast(pa.int64()).to_pylist()
        return pa.array([None if n is None else f"{n}{unit}" for n in counts], pa.string())
    if isinstance(values.type, pa.BaseExtensionType):
        raise pa.ArrowNotImplementedError  # the numbers that it stores would mislead
    strings = values.cast(pa.string())  # which fails where the writer would
    return strings if pa.types.is_string_view(values.type) else values


@contextmanager
def atomic_output(path: Path) -> Iterator[Path]:
    """Yields a private file that atomically replaces ``path``. Raises Unavailable on failure."""
    try:
        with atomic_write(path, unique_temp_path(path), private=True) as temp_path:
            yield temp_path
    except OSError as error:
        raise Unavailable(
            f"cannot write {path}: {error.strerror or error}",
            "Check the free disk space and the permissions.",
        ) from error


@contextmanager
def staged_output(path: Path, scratch: Path) -> Iterator[Path]:
    """Yields a place in ``sibling_scratch_dir(path)`` for a result that has yet to be checked."""
    staged = scratch / "result" / path.name
    staged.parent.mkdir()
    yield staged
    staged.replace(path)


@contextmanager
def sibling_scratch_dir(path: Path) -> Iterator[Path]:
    """Creates a temporary folder next to ``path``. Raises Unavailable if using it fails."""
    parent, prefix = path.absolute().parent, f".{path.name}."
    try:
        temp_dir = TemporaryDirectory(prefix=prefix, dir=parent, ignore_cleanup_errors=True)
    except OSError as error:  # name the folder that the user chose, not the temporary one
        raise OSError(error.errno, error.strerror, str(parent)) from None
    with temp_dir as folder:
        try:
            yield Path(folder)
        except OSError as error:
            reason = error.strerror or error
            raise Unavailable(
                f"cannot use scratch space in {parent}: {reason}; nothing was written",
                "Check the free disk space: a join needs room for both its spine and its result.",
            ) from error


@contextmanager
def nested_scratch_dir(parent: Path | str | None) -> Iterator[str]:
    """Creates a temporary folder under a local path or an object storage URL."""
    if parent is None or is_local(str(parent)):
        if parent is not None:
            Path(parent).mkdir(parents=True, exist_ok=True)
        with TemporaryDirectory(prefix="tondo-", dir=parent) as folder:
            yield folder
    else:
        with remote_scratch_dir(str(parent)) as url:
            yield url


@contextmanager
def remote_scratch_dir(url: str) -> Iterator[str]:
    """Creates a temporary folder under an object storage URL, and removes it on exit."""
    name = f"{url}/{uuid.uuid4().hex}"
    try:
        yield name
    finally:
        open_storage(url).at(name.rpartition("/")[2]).clear()


def _parquet_writer(path: Path, schema: pa.Schema) -> Any:
    # Numbers rarely repeat enough for a dictionary to be worth its cost.
    columns = [field.name for field in schema if not pa.types.is_primitive(field.type)]
    return pq.ParquetWriter(path, schema, compression="zstd", use_dictionary=columns)


_WRITERS: Mapping[str, Callable[[Path, pa.Schema], Any]] = {
    ".parquet": _parquet_writer,
    ".arrow": lambda path, schema: pa.ipc.new_file(str(path), schema),
    ".csv": lambda path, schema: csv.CSVWriter(str(path), schema),
}
OUTPUT_SUFFIXES = tuple(_WRITERS)
