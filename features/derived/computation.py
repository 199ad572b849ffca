"""Runs a derived source's code on pinned inputs: once for the table, and again for checks."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial

from tondo.features.definitions.derivations import Select
from tondo.features.definitions.sources import Source
from tondo.features.derived.columns import result_schema
from tondo.features.derived.engines import Cluster, Engine
from tondo.features.derived.erased_rows import without_erased_rows
from tondo.features.derived.inputs import PinnedInput
from tondo.features.derived.output import Output, WrittenRows
from tondo.features.derived.planning import lookback_of
from tondo.features.derived.ray_data import RayDataEngine
from tondo.features.derived.recomputation import RowFiles
from tondo.features.derived.sql import ClusterSqlEngine, SqlEngine
from tondo.features.derived.workspace import Workspace
from tondo.features.erasures.erased_keys import ErasedKeys
from tondo.features.offline.iceberg.files import remove_files
from tondo.features.offline.lake import source_table_spec
from tondo.features.offline.tables.data_files import FileLayout
from tondo.features.values.time_ranges import Ranges, TimeRange, since, widen


def start_engine(
    source: Source, cluster: Cluster | None, on_status: Callable[[str], None]
) -> Engine:
    """Starts the engine for a derived source. The caller must close it."""
    if isinstance(source.derived, Select):
        return SqlEngine(source) if cluster is None else ClusterSqlEngine(source, cluster)
    return RayDataEngine(source, cluster, on_status)


class Computation:
    """Computes the rows in ``ranges`` when it is created. The result is not committed yet.

    No result includes event times before ``start``, where the inputs or the output have expired.
    Nor does it include rows that erasures before ``erased_before`` keep out (by default, all).

    Attributes:
        source: The derived source, with its schema.
        now: The time of the run. No output row is available after it.
        ranges: The event times that the run computed, in whole days. None means all.
        inputs: The input rows that the run read, by the names that the code uses.
        output: The rows that the run computed.
        scratch: A folder for temporary files that all nodes can reach.
    """

    def __init__(
        self,
        source: Source,
        engine: Engine,
        inputs: Mapping[str, PinnedInput],
        workspace: Workspace,
        *,
        ranges: Ranges | None,
        start: int | None,
        now: int,
        erased_before: int | None = None,
        on_recompute: Callable[[], None] = lambda: None,
    ) -> None:
        self.now = now
        self.ranges = ranges
        self.scratch = workspace.scratch
        self._engine = engine
        self._pinned_inputs = inputs
        self._workspace = workspace
        self._start = start
        self._on_recompute = on_recompute
        self.inputs = self._select_inputs(ranges, lookback_of(source))
        if source.schema is None:
            source = source.with_schema(result_schema(source, engine.describe(self.inputs)))
        self.source = source
        self.layout = workspace.lake.file_layout(
            source_table_spec(source), list(source.columns), workspace.data_prefix
        )
        self._output = Output(source, self.layout, workspace.scratch, since(ranges, start), now)
        self._erased = ErasedKeys(source, workspace.lake, erased_before)
        self.written = self._compute(self.inputs, self._output)
        self.output = RowFiles(source, self.written.paths)

    def recompute(
        self,
        *,
        cut: int | None = None,
        ranges: Sequence[TimeRange] | None = None,
        lookback: int | None = None,
        shuffle: int | None = None,
        replacements: Mapping[str, RowFiles] | None = None,
    ) -> RowFiles:
        """Runs the code again, and returns its rows in files that last until the run ends.

        Args:
            cut: Read and return only the rows that were available at or before this time.
            ranges: Return only these event times, and read only inputs within ``lookback`` of
                them. None reads and returns all event times.
            lookback: Replaces the declared lookback (µs).
            shuffle: A seed for passing the input rows in another order.
            replacements: Rows to read instead of these inputs.
        """
        self._on_recompute()
        lookback = lookback_of(self.source) if lookback is None else int(lookback)
        output = replace(
            self._output,
            layout=FileLayout(f"{self._workspace.scratch}/", self.layout.schema),
            ranges=since(ranges, self._start),
            cut=self.now if cut is None else min(cut, self.now),
            is_check=True,
        )
        inputs = {**self._select_inputs(ranges, lookback, cut), **(replacements or {})}
        return RowFiles(self.source, self._compute(inputs, output, shuffle).paths)

    def discard(self, rows: RowFiles) -> None:
        """Deletes the files of a recomputed result."""
        remove_files(path for path in rows.paths if path.startswith(self._workspace.scratch))

    def run[Result](self, name: str, task: Callable[[], Result]) -> Result:
        """Runs Tondo code that reads rows: here, or as a Ray task if the run uses a cluster."""
        return self._workspace.run(name, task)

    def _compute(
        self, inputs: Mapping[str, RowFiles], output: Output, shuffle: int | None = None
    ) -> WrittenRows:
        written = self._engine.compute(inputs, output, shuffle)
        if not self._erased:
            return written
        return self.run("erasures", partial(without_erased_rows, self._erased, output, written))

    def _select_inputs(
        self, ranges: Sequence[TimeRange] | None, lookback: int | None, cut: int | None = None
    ) -> Mapping[str, RowFiles]:
        bounds = None if ranges is None or lookback is None else widen(ranges, lookback)
        return {name: input.select(bounds, cut) for name, input in self._pinned_inputs.items()}
