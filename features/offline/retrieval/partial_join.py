"""A join that copies unchanged views from earlier results, and writes the bytes of a full join."""

from __future__ import annotations

import base64
import hashlib
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from functools import cached_property, partial
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq

from tondo.features.batch.bad_values import BadValueCounts
from tondo.features.definitions.external_tables import Query
from tondo.features.definitions.plan import ServicePlan
from tondo.features.definitions.serial import to_canonical_json
from tondo.features.offline.join import Join
from tondo.features.offline.joining.spine import spine_parts
from tondo.features.offline.outputs import sibling_scratch_dir, write_tables
from tondo.features.offline.retrieval.view_inputs import ViewInputs, trace_views, without_views
from tondo.features.reading.files import file_digest
from tondo.features.system.installed_code import environment_fingerprint, source_digest


@dataclass(frozen=True, slots=True)
class EarlierJoin:
    """The Parquet file of a join in which ``views`` had the same keys."""

    path: Path
    digest: str
    views: Collection[str]
    bad_values: BadValueCounts


@dataclass(frozen=True)
class PartialJoin:
    """The arguments of a join. ``spine`` is a Parquet file with a row group for each part."""

    plan: ServicePlan
    spine: Path
    time_column: str
    inclusive: bool
    snapshots: Mapping[str, int]
    erased_at: int = 0
    """The time of the last erasure from the plan's external tables."""

    @cached_property
    def _inputs(self) -> dict[str, ViewInputs]:
        return trace_views(self.plan)

    @cached_property
    def view_keys(self) -> dict[str, str]:
        """A hash of everything that decides a view's columns, for the views that can be reused."""
        columns, keys = _column_digests(self.spine), dict[str, str]()
        if any(output.column in columns for output in self.plan.outputs):
            return keys  # the join reports this mistake
        code = source_digest("features"), environment_fingerprint()
        for name, inputs in self._inputs.items():
            # A database can change rows without getting a new snapshot id.
            if not any(isinstance(source.at, Query) for source in inputs.sources.values()):
                rows = [columns.get(n) for n in (self.time_column, *sorted(inputs.columns))]
                snapshots = {table: self.snapshots[table] for table in inputs.sources}
                data = [inputs.digest, rows, snapshots, self.erased_at]
                text = to_canonical_json([*data, self.inclusive, *code])
                keys[name] = hashlib.sha256(text).hexdigest()
        return keys

    def reusable_keys(self, bad_values: BadValueCounts) -> list[str]:
        """Returns the keys of the views in this join's result that later joins may copy.

        A function that failed, perhaps by a timeout, gets another try.
        """
        return [
            key
            for name, key in self.view_keys.items()
            if not (bad_values.failures and self._inputs[name].calls_python)
        ]

    def run(
        self, join: Join, out: Path, earlier_joins: Iterable[EarlierJoin]
    ) -> tuple[int, BadValueCounts]:
        """Writes the result to a Parquet file, and returns its row count and bad values."""
        join = partial(
            join, time_column=self.time_column, inclusive=self.inclusive, snapshots=self.snapshots
        )
        with ExitStack() as stack:
            files, counts = dict[str, pq.ParquetFile](), dict[str, BadValueCounts]()
            for earlier in earlier_joins:
                with suppress(OSError, pa.ArrowException):
                    # Once it is open, the file can be deleted or replaced without harm.
                    file = stack.enter_context(pq.ParquetFile(earlier.path, pre_buffer=False))
                    if file.metadata.num_rows and file_digest(earlier.path) == earlier.digest:
                        files |= dict.fromkeys(earlier.views, file)
                        counts |= dict.fromkeys(earlier.views, earlier.bad_values)
            # A view without outputs is only computed, and counted, along with those that read it.
            reused = {name for name in files if self._inputs[name].views <= files.keys()}
            if not reused:
                report = join(self.plan, self.spine, out)
                return report.rows, report.bad_values
            bad_values = BadValueCounts()
            if changed := self._inputs.keys() - reused:
                path = stack.enter_context(sibling_scratch_dir(out)) / "changed.parquet"
                report = join(without_views(self.plan, reused), self.spine, path)
                file = stack.enter_context(pq.ParquetFile(path, pre_buffer=False))
                files |= dict.fromkeys(changed, file)
                counts |= dict.fromkeys(changed, report.bad_values)
                bad_values.failures.update(report.bad_values.failures)
            bad_values.update(*(_counts_of(name, counts[name]) for name in self._inputs))
            return write_tables(out, self._combine(files)), bad_values

    def _combine(self, files: Mapping[str, pq.ParquetFile]) -> Iterator[pa.Table]:
        schemas = {file: _written_schema(file) for file in {*files.values()}}
        for index, part in enumerate(spine_parts(self.spine, self.plan, self.time_column)):
            rows = part
            for output in self.plan.outputs:
                file = files[output.view]
                values = file.read_row_group(index, [output.column], use_threads=False)
                field = schemas[file].field(output.column)
                rows = rows.append_column(field, values.combine_chunks().column(0))
            yield rows


def _written_schema(file: pq.ParquetFile) -> pa.Schema:
    """Reading renames the items of lists and maps, and those names are part of a file's bytes."""
    encoded = file.metadata.metadata[b"ARROW:schema"]
    return pa.ipc.read_schema(pa.py_buffer(base64.b64decode(encoded)))


def _counts_of(view: str, counts: BadValueCounts) -> BadValueCounts:
    prefix = f"{view}:"
    return BadValueCounts(
        Counter({ref: n for ref, n in counts.errors.items() if ref.startswith(prefix)}),
        Counter({ref: n for ref, n in counts.nans.items() if ref.startswith(prefix)}),
        {ref for ref in counts.coarse if ref.startswith(prefix)},
    )


def _column_digests(path: Path) -> dict[str, str]:
    """Hashes the type and the stored pages of each column, without decoding them."""
    metadata = pq.read_metadata(path)
    digests = {field.name: hashlib.sha256(str(field).encode()) for field in pq.read_schema(path)}
    with path.open("rb") as file:
        for group in map(metadata.row_group, range(metadata.num_row_groups)):
            for chunk in map(group.column, range(group.num_columns)):
                file.seek(chunk.dictionary_page_offset or chunk.data_page_offset)
                pages, leaf = file.read(chunk.total_compressed_size), f"{chunk.path_in_schema}."
                for name, digest in digests.items():
                    if leaf.startswith(f"{name}."):
                        digest.update(pages)
    return {name: digest.hexdigest() for name, digest in digests.items()}
