"""The Python API for feature data, training sets and the lake."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, Unpack, cast

from tondo.app.client.arguments import (
    TimestampLike,
    format_time_arg,
    has_frame,
)
from tondo.app.client.calls import Client
from tondo.app.client.display import as_result
from tondo.app.client.input_files import as_paths
from tondo.app.client.signatures import with_options_of
from tondo.app.client.summarized import as_ingest

if TYPE_CHECKING:
    import pyarrow as pa
    import ray.data

    from tondo.app.client.feature_arguments import FeatureSelection
    from tondo.app.client.methods import (
        CreateTrainingSetOptions,
        GetOptions,
        IngestOptions,
        WriteJoinOptions,
    )
    from tondo.app.data.features.results.loading import IngestResult
    from tondo.app.data.features.results.online import OnlineValues
    from tondo.features.definitions.sources import Source
    from tondo.features.findings import Finding
    from tondo.features.offline.training_set import TrainingSet


class DataMethods(Client):
    """Feature data, training set and lake methods of ``Store``."""

    @with_options_of("_ingest")
    def ingest(
        self,
        source: str | Source,
        rows: Any,
        *,
        sync: bool = False,
        **options: Unpack[IngestOptions],
    ) -> IngestResult:
        """Loads rows into a source's lake table.

        Args:
            source: The source, which is applied if it is new, or its name.
            rows: Files, folders or an in-memory table.
            sync: Treat ``rows`` as all of the source's files, like ``tondo deploy``. Edited
                files add only their new rows; corrected rows raise Conflict.
        """
        name = self._applied_name(source, create=True)
        paths = (rows if isinstance(rows, list | tuple) else [rows]) if sync else ()
        synced = [str(path) if isinstance(path, str | Path) else "FILE" for path in paths]

        def run_ingest(table: Any, findings: Sequence[Finding] = ()) -> IngestResult:
            notes = [each.data() for each in findings]
            return self._ingest(name, table, sync=synced, findings=notes, **options)

        if (files := as_paths(rows)) and not any(map(Path.is_dir, files)):
            result = run_ingest(files)  # needs no Arrow here
        else:
            from tondo.app.client.arrow_tables import ingest_valid_columns

            result = ingest_valid_columns(rows, run_ingest)
        return as_ingest(result)

    @with_options_of("_get")
    def get(
        self, service: FeatureSelection, keys: Any = None, **options: Unpack[GetOptions]
    ) -> OnlineValues:
        """Returns an entity's online feature ``values`` and their ``states``.

        For a frame, ``rows`` has such a result for each of its rows.

        Args:
            service: An applied feature service, or `view:feature,view:*`.
            keys: The entity keys, such as `{"user_id": 7}`, or a frame with a column for each key
                and request field.
        """
        if not has_frame(keys, options.get("request")):
            return as_result(self._get(service, keys, **options))
        from tondo.app.client.frame_requests import (
            FrameReader,
            allow_omitted_inputs,
            collect_frames,
            split_rows,
        )

        service, request = self._applied_features(service), options.pop("request", None)
        keys, request = collect_frames(keys, request)
        inputs = allow_omitted_inputs(self._feature_inputs(service), keys, request)
        reader, at = FrameReader(inputs), options.get("at")
        parts = [
            self._get_rows(service, rows, at=at, explain=options.get("explain", False))
            for rows in split_rows(reader.rows(keys, request))
        ]
        rows = [row for part in parts for row in part["rows"]]
        if at is None and (reason := reader.other_times_reason(keys, request, "store.join")):
            for row in rows:
                row["degradation"] = reader.as_stale(row.get("degradation"), reason)
        result: dict[str, Any] = {**(rows[0] if len(rows) == 1 else {}), "rows": rows}
        findings = {each["message"]: each for part in parts for each in part.get("findings", ())}
        return cast("OnlineValues", as_result(result | {"findings": [*findings.values()]}))

    @with_options_of("write_join")
    def join(
        self, rows: Any, features: FeatureSelection, **options: Unpack[WriteJoinOptions]
    ) -> pa.Table:
        """Adds point-in-time correct feature values to each row.

        Rows keep their order and their other columns. An unnamed pandas index is dropped.

        Args:
            rows: A file or table with entity keys and a time column.
            features: A service's name, ``view:feature`` and ``view:*`` references, or views,
                roles and services, which need not be applied. A list can mix them. Each
                feature becomes a ``view__feature`` column.
        """
        from tondo.app.client.arrow_tables import with_added_columns

        with self._transport.scratch_directory() as folder:
            return with_added_columns(
                rows,
                folder / "joined.arrow",
                lambda table, out: self.write_join(table, features, out, **options),
                may_drop_rows=options.get("unlabelled") == "drop",
            )

    @with_options_of("create_training_set")
    def create_set(
        self, rows: Any, features: FeatureSelection, **options: Unpack[CreateTrainingSetOptions]
    ) -> TrainingSet:
        """Calls ``create_training_set``, and opens the new set for reading.

        Find the set later with ``load_training_set`` or ``sets``. Like ``dataset``, this does not
        work over a remote connection.

        Args:
            rows: The spine, as an in-memory table or a file path.
            features: An applied service or views, or references such as ``"view:feature"``.
        """
        platform, _ = self._transport.direct_access("open a training set")
        from tondo.app.data.features.service.retrieval import find_set

        return find_set(platform.home, self.create_training_set(rows, features, **options)["id"])

    def dataset(
        self,
        table: str | Source,
        *,
        columns: str | Iterable[str] | None = None,
        since: TimestampLike | None = None,
        until: TimestampLike | None = None,
        as_of: TimestampLike | None = None,
        split: str | None = None,
    ) -> ray.data.Dataset:
        """Returns a lazy Ray dataset of a table's current snapshot, in no particular order.

        It works with ``tondo.open()``, also inside a Ray job, but not over a remote connection.

        Args:
            table: A source or its name, for the rows that features count, without duplicates and
                late rows; a lake table such as ``"lake.orders"``, for all stored rows; or the id
                of a training set.
            columns: The columns to read (default: all).
            since: Only read rows with an event time at or after this time.
            until: Only read rows with an event time before this time.
            as_of: Read the table as it was at this time.
            split: The split of a training set to read, such as ``"train"``.
        """
        platform, caller = self._transport.direct_access("open a dataset")
        from tondo.app.data.features.service.datasets import RowSelection, open_dataset

        times = map(format_time_arg, (since, until, as_of))
        table = self._applied_name(table)
        return open_dataset(platform, caller, table, RowSelection.parse(columns, split, *times))

    def read_table(
        self,
        table: str | Source,
        *,
        columns: str | Iterable[str] | None = None,
        since: TimestampLike | None = None,
        until: TimestampLike | None = None,
        as_of: TimestampLike | None = None,
        split: str | None = None,
    ) -> pa.Table:
        """Like ``dataset``, but reads the rows into an Arrow table in memory, without Ray."""
        platform, caller = self._transport.direct_access("read a table")
        from tondo.app.data.features.service.datasets import RowSelection, read_table

        times = map(format_time_arg, (since, until, as_of))
        table = self._applied_name(table)
        return read_table(platform, caller, table, RowSelection.parse(columns, split, *times))
