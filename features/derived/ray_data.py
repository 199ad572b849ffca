"""Computes a ``RayData`` source in a child driver, which replies only in JSON."""

from __future__ import annotations

import os
import secrets
from collections.abc import Callable, Mapping
from dataclasses import fields, replace
from tempfile import TemporaryDirectory, gettempdir
from typing import Any, cast

import pyarrow as pa

from tondo.features.definitions.decoding import from_data
from tondo.features.definitions.derivations import RayData
from tondo.features.definitions.serial import to_data
from tondo.features.definitions.sources import Source
from tondo.features.derived.child import Child
from tondo.features.derived.columns import ResultColumn
from tondo.features.derived.engines import Cluster
from tondo.features.derived.output import Output, WrittenRows
from tondo.features.derived.recomputation import RowFiles
from tondo.features.errors import BadInput
from tondo.features.offline.tables.data_files import FileLayout

_JOB_CONFIG_VARIABLE = "RAY_JOB_CONFIG_JSON_ENV_VAR"
"""Ray would take a driver that inherits this variable for the job that started it."""
_PRIVATE_RAY_VARIABLES = {
    "RAY_AUTH_MODE": "token",
    "RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER": "0",  # on any system, Ray then listens only on loopback
    "RAY_prestart_worker_first_driver": "0",  # workers without the bundle would never be used
    "RAY_enable_worker_prestart": "0",
}
_MAX_TEMP_DIR_LENGTH = 24
"""Ray keeps sockets in its folder, and their paths are limited to 103 bytes."""


class RayDataEngine:
    """Runs a source's function as a Ray job of its own, so that no other job shares its workers."""

    def __init__(
        self, source: Source, cluster: Cluster | None, on_status: Callable[[str], None]
    ) -> None:
        from tondo.features.derived.bundle_setup import bundle_variables

        self._name = source.name
        self._derivation = cast(RayData, source.derived)
        options: dict[str, Any] = {"env_vars": {}, "may_scale_up": False}
        if cluster is not None:
            options = cluster.driver_options()
        variables = options["env_vars"] | bundle_variables(self._derivation.code.digest)
        self._options = options | {"env_vars": variables}
        environment = {**os.environ, **variables}
        environment.pop(_JOB_CONFIG_VARIABLE, None)
        self._ray_folder = None
        if cluster is None:
            # Ray would leave its logs and spilled rows behind, where erasure cannot find them.
            parent = None if len(gettempdir()) < _MAX_TEMP_DIR_LENGTH else "/tmp"
            self._ray_folder = TemporaryDirectory("", "tondo-", parent, ignore_cleanup_errors=True)
            self._options["folder"] = self._ray_folder.name
            environment |= {**_PRIVATE_RAY_VARIABLES, "RAY_AUTH_TOKEN": secrets.token_hex(32)}
        module = "tondo.features.on_ray.derived_driver"
        self._child = Child(module, f"source {source.name!r}", environment, on_status)

    def describe(self, inputs: Mapping[str, RowFiles]) -> list[ResultColumn]:
        """Computes the result to find its columns. The next ``compute`` reuses it."""
        return [ResultColumn(*column) for column in self._call(inputs, None, None)]

    def compute(
        self, inputs: Mapping[str, RowFiles], output: Output, shuffle: int | None = None
    ) -> WrittenRows:
        """Runs the function. Its last tasks write the rows."""
        if not any(rows.paths for rows in inputs.values()):
            return WrittenRows()
        written = WrittenRows.combine([WrittenRows(**self._call(inputs, output, shuffle))])
        for file in (*written.files, *written.unexpected):
            name = file.path.removeprefix(output.layout.prefix).removeprefix(f"{output.scratch}/")
            if name == file.path or "/" in name:
                raise BadInput(f"source {self._name!r}: {file.path} is not a file of this run")
        return written

    def close(self) -> None:
        """Ends the job."""
        self._child.close()
        if self._ray_folder is not None:
            self._ray_folder.cleanup()

    def _call(
        self, inputs: Mapping[str, RowFiles], output: Output | None, shuffle: int | None
    ) -> Any:
        request = {
            "name": self._name,
            "ray": self._options,
            "inputs": {name: _encode(rows) for name, rows in inputs.items()},
            "output": _encode(output),
            "shuffle": shuffle,
        }
        return self._child.call(request, self._derivation.time_limit)


def _encode(value: Any) -> Any:
    if isinstance(value, RowFiles | Output | FileLayout):
        return {field.name: _encode(getattr(value, field.name)) for field in fields(value)}
    if isinstance(value, Source):
        return to_data(replace(value, derived=None, joins=None))
    return value.serialize().to_pybytes().hex() if isinstance(value, pa.Schema) else value


def decode_input(data: dict[str, Any]) -> RowFiles:
    """Restores an input from a request."""
    return RowFiles(**data | {"source": from_data(data["source"])})


def decode_output(data: dict[str, Any]) -> Output:
    """Restores the output from a request."""
    schema = pa.ipc.read_schema(pa.py_buffer(bytes.fromhex(data["layout"]["schema"])))
    layout = FileLayout(**data["layout"] | {"schema": schema})
    fields: dict[str, Any] = {**data, "source": from_data(data["source"]), "layout": layout}
    return Output(**fields)
