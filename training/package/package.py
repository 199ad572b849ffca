"""Loads model packages: immutable folders with everything needed to serve a model."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import orjson
import pyarrow as pa

from tondo.features.definitions.comparison import plan_covers
from tondo.features.definitions.plan import ServicePlan
from tondo.features.errors import DamagedData, NotFound
from tondo.training.package.arrays import Matrix
from tondo.training.package.baseline import Baseline, parse_baseline
from tondo.training.package.batch_inputs import PrepareBatch, compile_batch, row_wise_converter
from tondo.training.package.columns import (
    MatrixColumn,
    PrepareRows,
    PrepareTable,
    compile_rows,
    compile_table,
)
from tondo.training.package.devices import CPU
from tondo.training.package.digest import tree_digest
from tondo.training.package.input_checks import with_row_checks, with_table_checks
from tondo.training.package.manifest import Manifest, parse_column, parse_manifest
from tondo.training.package.own_code.archive import read_data_file
from tondo.training.package.own_code.values import compile_value_rows, compile_value_table
from tondo.training.package.runtimes import FILES, Runtime, open_runtime
from tondo.training.package.runtimes.partitions import open_partitioned
from tondo.training.package.samples import read_samples, to_serving_rows

MANIFEST_FILE = "manifest.json"
BASELINE_FILE = "baseline.json"
WEIGHTS_FILE, NETWORK_FILE = "weights.safetensors", "network.json"
HELD_OUT_FOLDER = "held-out"
TOWERS_FOLDER = "towers"


@dataclass(frozen=True, slots=True, eq=False)
class Package:
    """A verified package, with its compiled service plan and columns.

    ``prepare`` converts rows of service outputs, in the order of ``plan.outputs``, to the model's
    matrix. ``prepare_table`` does the same for a table, and ``prepare_many`` for feature
    values that are grouped by entity.
    """

    path: Path
    digest: str
    manifest: Manifest
    prepare: PrepareRows
    prepare_table: PrepareTable
    prepare_many: PrepareBatch
    _shared: list[Runtime] = field(default_factory=list, init=False, repr=False)

    @property
    def plan(self) -> ServicePlan:
        """The compiled feature service plan that provides the model's inputs."""
        return self.manifest.plan

    @property
    def has_own_code(self) -> bool:
        """Whether the model runs custom code, which receives unencoded values."""
        return self.manifest.framework == "python"

    @property
    def parts(self) -> tuple[str, ...]:
        """The names of nested packages: the query and item towers of a two-tower model."""
        folders = {path.name for path in self.path.iterdir() if path.is_dir()}
        return tuple(sorted(folders - {HELD_OUT_FOLDER, TOWERS_FOLDER}))

    @property
    def towers(self) -> Path:
        """The folder of the two-tower package that finds the model's candidates, if any does."""
        return self.path / TOWERS_FOLDER

    @property
    def is_refit(self) -> bool:
        """Whether the model was refitted on all rows, including its test rows."""
        return (self.path / HELD_OUT_FOLDER).is_dir()

    def encoded_columns(self) -> tuple[MatrixColumn, ...]:
        """Returns the columns with their vocabularies, also if an isolated network encodes them."""
        if not self.has_own_code or not (self.path / WEIGHTS_FILE).exists():
            return self.manifest.columns
        description = orjson.loads(read_data_file(self.path / FILES["python"], NETWORK_FILE))
        return tuple(parse_column(*each) for each in description["columns"])

    def held_out(self) -> Package:
        """Returns the model that was tested: this one, unless it was refitted on all rows."""
        if not self.is_refit:
            return self
        package = load_package(self.path / HELD_OUT_FOLDER, f"{self.digest}/{HELD_OUT_FOLDER}")
        # Permissions to run code and to read features are checked only for the outer package.
        if package.has_own_code > self.has_own_code or not plan_covers(self.plan, package.plan):
            raise DamagedData(
                "the held-out model needs code or features that the refitted model does not",
                "Train the model again with --set refit=false.",
            )
        return package

    def open_runtime(self, device: str = CPU) -> Runtime:
        """Loads the model with the runtime that the parity check chose. Raises GpuRefused."""
        manifest, kind = self.manifest, self.manifest.parity.served
        if not manifest.partition_column:
            return open_runtime(kind, self.path, manifest.answer, device)
        fallback = open_runtime(kind, self.path, device=device)
        return open_partitioned(
            fallback, self.path, manifest.columns, manifest.partition_column, manifest.answer
        )

    @contextmanager
    def share_runtime(self, runtime: Runtime) -> Iterator[None]:
        """Exposes ``runtime`` as ``shared_runtime`` within the context, and closes it on exit."""
        self._shared.append(runtime)
        try:
            yield
        finally:
            self._shared.pop().close()

    def shared_runtime(self) -> Runtime:
        """Returns the shared runtime, or opens one if none is shared. Do not close it.

        Sharing avoids starting another model process, which takes seconds.
        """
        return self._shared[-1] if self._shared else self.open_runtime()

    def samples(self) -> pa.Table:
        """Returns sample rows of service outputs with their expected ``prediction``."""
        return read_samples(self.path)

    def baseline(self) -> Baseline:
        """Loads the training histograms used for drift monitoring."""
        return parse_baseline(read_json(self.path / BASELINE_FILE))

    def warm(self, runtime: Runtime) -> Matrix:
        """Scores one row, so that the first request does not wait for initialization.

        Uses an all-null row, or a sample row for custom code, which may reject missing values.
        """
        null_rows = [(None,) * len(self.plan.outputs)]
        row = self.prepare(
            to_serving_rows(self.plan, self.samples().slice(0, 1))
            if self.has_own_code
            else null_rows
        )
        runtime.predict(row)
        return row


def load_package(path: Path, expect_digest: str) -> Package:
    """Loads the package at ``path`` after verifying its digest.

    A nested package can be verified against its parent's digest, written as ``DIGEST/item``. Raises
    NotFound if the package is missing, or DamagedData on a digest mismatch.
    """
    if not path.is_dir():
        raise NotFound(f"package not found at {path}", "Check whether the artifacts were moved.")
    is_nested = "/" in expect_digest
    digest = f"{tree_digest(path.parent)}/{path.name}" if is_nested else tree_digest(path)
    if digest != expect_digest:
        raise DamagedData(
            f"the package at {path} is not the one that was registered "
            f"(digest {digest[:12]}…, expected {expect_digest[:12]}…)",
            "Restore it from a backup, or train the model again. It was not loaded.",
        )
    manifest = parse_manifest(read_json(path / MANIFEST_FILE))
    prepare_table = compiler_for(manifest.framework)(manifest.plan, manifest.columns)
    if manifest.framework == "python":
        prepare_rows = compile_value_rows(manifest.plan, manifest.columns)
        prepare_batch = row_wise_converter(prepare_rows)
    else:
        prepare_rows = compile_rows(manifest.plan, manifest.columns)
        prepare_batch = compile_batch(manifest.plan, manifest.columns, prepare_rows)
    if any(column.conversion for column in manifest.columns):
        prepare_table = with_table_checks(manifest.plan, manifest.columns, prepare_table)
        prepare_rows = with_row_checks(manifest.plan, manifest.columns, prepare_rows)
        prepare_batch = row_wise_converter(prepare_rows)
    return Package(path, digest, manifest, prepare_rows, prepare_table, prepare_batch)


def compiler_for(
    framework: str,
) -> Callable[[ServicePlan, Sequence[MatrixColumn]], PrepareTable]:
    """Returns the function that compiles a framework's columns into a table converter."""
    return compile_value_table if framework == "python" else compile_table


def read_json(path: Path) -> Any:
    """Parses a JSON file. Raises DamagedData if it is missing or invalid."""
    try:
        return orjson.loads(path.read_bytes())
    except (OSError, orjson.JSONDecodeError) as error:
        raise DamagedData(f"package file {path.name} cannot be read: {error}") from error
