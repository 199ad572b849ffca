"""Serializes and deserializes step outputs without pickle.

Values are stored as JSON. Tables, arrays, bytes and packages are stored in separate files.
"""

from __future__ import annotations

import math
import shutil
from collections.abc import Callable, Mapping
from dataclasses import fields, is_dataclass
from datetime import datetime
from importlib import import_module
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.feather as feather

from tondo.features.definitions.decoding import from_data
from tondo.features.definitions.serial import to_data
from tondo.features.errors import BadInput, DamagedData
from tondo.features.findings import Finding
from tondo.features.values.timestamps import to_epoch_micros
from tondo.training.package import Package, load_package
from tondo.training.rows.spilling import collect_array, collect_table, should_spill

_MODULE_PREFIX = "tondo.training."
_SCALAR_TYPES = (bool, int, str, type(None))


class ValueWriter:
    """Serializes values to JSON-compatible data, writing binary content to ``folder``.

    If ``folder`` is None, values that need a file are rejected.
    """

    def __init__(self, folder: Path | None) -> None:
        self._folder = folder
        self._files = 0

    def data(self, value: Any) -> Any:
        """Serializes a value. Raises BadInput for an unsupported type."""
        if isinstance(value, np.generic):
            value = value.item()
        if isinstance(value, float) and not math.isfinite(value):
            return {"float": str(value)}
        if isinstance(value, Finding):
            return {"finding": value.data()}
        if isinstance(value, (*_SCALAR_TYPES, float)):
            return value
        for kind, name, write in _FILE_WRITERS:
            if isinstance(value, kind):
                digest = {"digest": value.digest} if isinstance(value, Package) else {}
                return {name: self._write_file(value, write), **digest}
        if isinstance(value, tuple | list):
            return {type(value).__name__: [self.data(item) for item in value]}
        if isinstance(value, Mapping):
            return {"map": [[self.data(k), self.data(v)] for k, v in value.items()]}
        if isinstance(value, datetime):
            return {"time": to_epoch_micros(value)}
        if isinstance(value, Path):
            return {"path": str(value.absolute())}
        return self._serialize_object(value)

    def _serialize_object(self, value: Any) -> Any:
        definition = to_data(value)
        if definition is not value:
            return {"definition": definition}
        kind = type(value)
        if not (is_dataclass(value) and kind.__module__.startswith(_MODULE_PREFIX)):
            raise BadInput(f"a value of type {kind.__qualname__} cannot be cached")
        field_values = {
            field.name: self.data(getattr(value, field.name)) for field in fields(value)
        }
        return {"is": f"{kind.__module__}:{kind.__qualname__}", "fields": field_values}

    def _write_file(self, value: Any, write: Callable[[Path, Any], object]) -> str:
        if self._folder is None:
            raise BadInput(f"cannot cache a setting of type {type(value).__name__}: too large")
        name = str(self._files)
        self._files += 1
        write(self._folder / name, value)
        return name


def read_value(data: Any, folder: Path, packages: Path | None) -> Any:
    """Deserializes the result of ``ValueWriter.data``. Copies a package to ``packages``.

    The caller must verify the files first. Raises DamagedData if the format is unknown.
    """
    if isinstance(data, (*_SCALAR_TYPES, float)):
        return data

    def read(part: Any) -> Any:
        return read_value(part, folder, packages)

    match data:
        case {"float": text}:
            return float(text)
        case {"finding": attributes}:
            return Finding(**attributes)
        case {"time": moment}:
            return moment
        case {"path": path}:
            return Path(path)
        case {"array": name}:
            return _load_array(folder / name)
        case {"table": name}:
            return _load_table(folder / name)
        case {"bytes": name}:
            return (folder / name).read_bytes()
        case {"package": name, "digest": digest} if packages:
            shutil.rmtree(packages, ignore_errors=True)
            return load_package(Path(shutil.copytree(folder / name, packages)), digest)
        case {"tuple": items}:
            return tuple(read(item) for item in items)
        case {"list": items}:
            return [read(item) for item in items]
        case {"map": pairs}:
            return {read(key): read(value) for key, value in pairs}
        case {"definition": definition}:
            return from_data(definition)
        case {"is": kind, "fields": parts}:
            return _build_dataclass(kind, {name: read(part) for name, part in parts.items()})
    raise DamagedData(f"a cached output has an unknown format: {str(data)[:80]}")


def _load_table(path: Path) -> pa.Table:
    options = pa.ipc.IpcReadOptions(use_threads=False)
    with pa.OSFile(str(path)) as file, pa.ipc.open_file(file, options=options) as reader:
        return collect_table(reader.schema, map(reader.get_batch, range(reader.num_record_batches)))


def _load_array(path: Path) -> Any:
    if not should_spill(path.stat().st_size):
        return np.load(path, allow_pickle=False)
    # A copy, because steps may modify the array, and the cache may evict the file.
    array = np.load(path, mmap_mode="r", allow_pickle=False)
    if array.flags.fnc:  # the layout affects how sums are rounded
        return collect_array(array.T.shape, array.dtype, [array.T]).T
    return collect_array(array.shape, array.dtype, [array])


def _save_array(path: Path, value: np.ndarray[Any, Any]) -> None:
    if value.dtype.hasobject:
        raise BadInput("an array of Python objects cannot be cached")
    with path.open("wb") as file:
        np.save(file, value, allow_pickle=False)


_FILE_WRITERS: tuple[tuple[type, str, Callable[[Path, Any], object]], ...] = (
    (np.ndarray, "array", _save_array),
    (pa.Table, "table", lambda path, rows: feather.write_feather(rows, str(path), "lz4")),
    (bytes, "bytes", Path.write_bytes),
    (Package, "package", lambda path, package: shutil.copytree(package.path, path)),
)


def _build_dataclass(class_path: str, field_values: dict[str, Any]) -> Any:
    module, _, name = class_path.partition(":")
    dataclass_type = (
        getattr(import_module(module), name, None) if module.startswith(_MODULE_PREFIX) else None
    )
    if not is_dataclass(dataclass_type):
        raise DamagedData(
            f"a cached output has type {class_path}, which is unknown to this release"
        )
    return dataclass_type(**field_values)  # type: ignore[operator]
