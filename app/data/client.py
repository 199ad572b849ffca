"""The Python API for feature data, training sets and the lake."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, Unpack

from tondo.app.client.arguments import (
    DurationLike,
    JoinRowOptions,
    TimeRangeLike,
    TimestampLike,
    Written,
    format_duration_arg,
    format_range_arg,
    format_time_arg,
    join_names,
    nest_format_options,
    to_json_row,
)
from tondo.app.client.calls import as_documents
from tondo.app.client.display import Listing, as_result
from tondo.app.client.input_files import as_paths
from tondo.app.client.lazy_operations import lazy_operations
from tondo.app.client.objects import ObjectClient, is_definition
from tondo.app.client.summarized import as_ingest
from tondo.app.errors import BadInput

if TYPE_CHECKING:
    import pyarrow as pa
    import ray.data

    from tondo.app.client.feature_arguments import FeatureSelection
    from tondo.app.data.operations import features as feature_operations
    from tondo.app.data.operations import joins as join_operations
    from tondo.app.data.operations import lake as lake_operations
    from tondo.app.data.operations import loading as loading_operations
    from tondo.app.data.results.joins import (
        CreatedTrainingSet,
        JoinSummary,
        RebuiltTrainingSet,
        TrainingSetRecord,
    )
    from tondo.app.data.results.lake import (
        ListedTable,
        MaintainedTable,
        PublishedTable,
        TableSnapshot,
    )
    from tondo.app.data.results.loading import FilePreview, IngestResult
    from tondo.app.data.results.online import MaterializeResult, OnlineValues, OutageSnapshot
    from tondo.app.data.results.statistics import ComputedStatistics
    from tondo.features.definitions.labels import Label
    from tondo.features.definitions.sources import Source
    from tondo.features.definitions.views import FeatureService, FeatureView
    from tondo.features.findings import Finding
else:
    loading_operations = lazy_operations("tondo.app.data.operations.loading")
    join_operations = lazy_operations("tondo.app.data.operations.joins")
    feature_operations = lazy_operations("tondo.app.data.operations.features")
    lake_operations = lazy_operations("tondo.app.data.operations.lake")


class DataMethods(ObjectClient):
    """Feature data, training set and lake methods shared by ``Store`` and ``Remote``."""

    def preview(
        self,
        rows: Any,
        source: str | Source | None = None,
        *,
        limit: int = 3,
        project: str | Path | None = None,
        **written: Unpack[Written],
    ) -> FilePreview:
        """Shows how a file or table would be parsed, without loading it.

        Args:
            rows: A file, a folder or an in-memory table.
            source: The source whose schema to use. By default, a schema is suggested.
            limit: The number of rows to show.
            project: A project to read the definitions from.
            **written: Parsing options, such as ``times="Europe/Berlin"``.
        """
        request: dict[str, Any] = {"source": source, "limit": limit, "written": written}
        request["definitions"] = self._definitions(project)
        if is_definition(source):  # it need not be applied
            resources = self._load_objects([source]).resources
            request |= {"source": source.name, "definitions": as_documents(resources)}
        return as_result(
            self._run_long_operation(
                loading_operations.preview, "preview", files={"rows": rows}, request=request
            )
        )

    def ingest(
        self,
        source: str | Source,
        rows: Any,
        *,
        stream: bool = False,
        again: bool = False,
        allow_duplicates: bool = False,
        replace: TimeRangeLike | None = None,
        sync: bool = False,
        project: str | Path | None = None,
        **written: Unpack[Written],
    ) -> IngestResult:
        """Loads rows into a source's lake table.

        Args:
            source: The source, which is applied if it is new, or its name.
            rows: Files, folders or an in-memory table.
            stream: Send the rows through the source's event log.
            again: Load data that was already ingested, instead of skipping it.
            allow_duplicates: Add rows without an id even if equal rows are stored.
            replace: The event time range to overwrite: a local day, ``FROM/UNTIL``, a pair,
                or ``all``.
            sync: Treat ``rows`` as all of the source's files, like ``tondo deploy``. Edited
                files add only their new rows; corrected rows raise Conflict.
            project: A project to read the definitions from.
            **written: Parsing options, such as ``times="Europe/Berlin"``.
        """
        source = self._applied_name(source, create=True)
        request: dict[str, Any] = {
            "stream": stream,
            "again": again,
            "replace": format_range_arg(replace),
        }
        request |= {"written": written, "definitions": self._definitions(project)}
        if allow_duplicates:  # servers of earlier releases reject the field
            request["allow_duplicates"] = allow_duplicates
        if sync:
            paths = rows if isinstance(rows, list | tuple) else [rows]
            request["sync"] = [str(p) if isinstance(p, str | Path) else "FILE" for p in paths]

        def run_ingest(table: Any, findings: Sequence[Finding] = ()) -> IngestResult:
            notes = {"findings": [each.data() for each in findings]} if findings else {}
            return self._run_long_operation(
                loading_operations.ingest,
                f"ingest {source}",
                source=source,
                files={"rows": table},
                request=request | notes,
            )

        if (files := as_paths(rows)) and not any(map(Path.is_dir, files)):
            result = run_ingest(files)  # needs no Arrow here
        else:
            from tondo.app.client.arrow_tables import ingest_valid_columns

            result = ingest_valid_columns(rows, run_ingest)
        return as_ingest(result)

    def join(
        self,
        rows: Any,
        features: FeatureSelection,
        *,
        time: str = "event_time",
        inclusive: bool = False,
        label: Label | str | None = None,
        within: DurationLike | None = None,
        label_on: str | Iterable[str] = (),
        as_of: TimestampLike | None = None,
        **more: Unpack[JoinRowOptions],
    ) -> pa.Table:
        """Adds point-in-time correct feature values to each row.

        Rows keep their order and their other columns. An unnamed pandas index is dropped.

        Args:
            rows: A file or table with entity keys and a time column.
            features: A service's name, ``view:feature`` and ``view:*`` references, or views,
                roles and services, which need not be applied. A list can mix them. Each
                feature becomes a ``view__feature`` column.
            time: The name of the time column.
            inclusive: Also use events at exactly the row's time.
            label: Adds a column ``label``. A ``Label``, or its name in the project, is null for
                immature rows. A ``source:column`` reference gives the first value after the row's
                time, or with ``label_id`` the newest value for that id.
            within: How long after the row's time a label may arrive (default: a week).
            label_on: The columns to match labels on (default: the entity keys).
            as_of: Read the lake as it was at this time.
            **more: Other join and parsing options, such as ``times="Europe/Berlin"``.
        """
        from tondo.app.client.arrow_tables import with_added_columns

        options: dict[str, Any] = {
            "time": time,
            "inclusive": inclusive,
            "label": label,
            "within": within,
        }
        options |= {"label_on": label_on, "as_of": as_of, **more}
        with self._scratch_directory() as folder:
            return with_added_columns(
                rows,
                folder / "joined.arrow",
                lambda table, out: self.write_join(table, features, out, **options),
                may_drop_rows=more.get("unlabelled") == "drop",
            )

    def write_join(
        self, rows: Any, features: FeatureSelection, out: str | Path, **options: Any
    ) -> JoinSummary:
        """Runs a point-in-time join like ``join``, and writes the result to a file.

        Args:
            rows: A file or table with entity keys and a time column. If None, rows are
                generated for each entity from the ``since``, ``until`` and ``every`` options.
            features: Names, references or definitions, as in ``join``.
            out: The output path, ending in ``.parquet``, ``.csv`` or ``.arrow``.
            **options: Any other option that ``join`` accepts.
        """
        request = self._build_join_request(features, **options)
        return as_result(
            self._run_long_operation(
                join_operations.join, "join", files={"rows": rows}, out=out, request=request
            )
        )

    def materialize(
        self,
        view: str | FeatureView,
        until: TimestampLike | None = None,
        *,
        full: bool = False,
        force: bool = False,
    ) -> MaterializeResult:
        """Loads a view's history into the online store.

        Args:
            view: An applied view, or its name.
            until: Only load rows that were available before this time.
            full: Rebuild from the entire history, instead of adding only the new rows.
            force: Go on if that empties the view, or takes over another installation's store.
        """
        request: dict[str, Any] = {"until": format_time_arg(until)}
        if full:  # servers of earlier releases reject the field
            request["full"] = full
        if force:
            request["force"] = force
        view = self._applied_name(view)
        title = f"materialize {view}"
        return as_result(
            self._run_long_operation(
                feature_operations.materialize, title, view=view, request=request
            )
        )

    def get(
        self,
        service: FeatureSelection,
        keys: Mapping[str, Any] | None = None,
        *,
        request: Mapping[str, Any] | None = None,
        at: TimestampLike | None = None,
        explain: bool = False,
        text: bool = False,
    ) -> OnlineValues:
        """Returns one entity's online feature ``values`` and their ``states``.

        Args:
            service: An applied feature service or views, or references.
            keys: The entity keys, such as ``{"user_id": 7}``.
            request: The values of request fields.
            at: Read the values as of this time (default: now).
            explain: Include where each value came from.
            text: Parse keys and request fields from strings.
        """
        query: dict[str, Any] = {"features": self._applied_features(service)}
        query |= {"keys": to_json_row("keys", keys), "request": to_json_row("request", request)}
        query |= {"at": format_time_arg(at), "explain": explain, "text": text}
        return as_result(self._run_operation(feature_operations.read_values, request=query))

    def stats(
        self,
        view: str | FeatureView,
        *,
        since: TimestampLike | None = None,
        until: TimestampLike | None = None,
        rows: int = 50_000,
    ) -> ComputedStatistics:
        """Computes and stores statistics for a view's features.

        Args:
            view: An applied view, or its name.
            since: Only sample events at or after this time.
            until: Only sample events before this time.
            rows: The maximum number of events to sample.
        """
        request = {"from": format_time_arg(since), "until": format_time_arg(until), "rows": rows}
        view = self._applied_name(view)
        title = f"statistics of {view}"
        return as_result(
            self._run_long_operation(
                feature_operations.compute_statistics, title, view=view, request=request
            )
        )

    def snapshot(self) -> Listing[OutageSnapshot]:
        """Saves the features of tier 1 models as a fallback for online store outages."""
        return Listing(self._run_long_operation(feature_operations.take_snapshot, "snapshot"))

    def _build_join_request(
        self,
        features: FeatureSelection,
        *,
        label: Label | str | None = None,
        within: DurationLike | None = None,
        label_on: str | Iterable[str] = (),
        as_of: TimestampLike | None = None,
        since: TimestampLike | None = None,
        until: TimestampLike | None = None,
        every: DurationLike | None = None,
        label_id: str = "",
        project: str | Path | None = None,
        **options: Any,
    ) -> dict[str, Any]:
        """Builds a join request. ``options`` holds other request fields and parsing options."""
        from tondo.app.client.feature_arguments import feature_fields
        from tondo.app.client.label_arguments import label_fields

        request = {**feature_fields(features), **nest_format_options(options)}
        request |= {} if label is None else label_fields(label, project)
        request |= {"within": format_duration_arg(within), "labelOn": join_names(label_on) or None}
        request |= {"labelId": label_id or None, "asOf": format_time_arg(as_of)}
        request |= {"from": format_time_arg(since), "until": format_time_arg(until)}
        return {
            **request,
            "every": format_duration_arg(every),
            "definitions": self._definitions(project),
        }

    def offline_views(self, service: str | FeatureService) -> list[str]:
        """Lists the service's views that have not been materialized."""
        service = self._applied_features(service)
        return list(self._run_operation(feature_operations.offline_views, service=service))

    def sets(self) -> Listing[TrainingSetRecord]:
        """Lists all training sets, newest first."""
        return Listing(self._run_operation(join_operations.list_sets))

    def training_set(self, id: str) -> TrainingSetRecord:
        """Returns a training set's inputs and location."""
        return as_result(self._run_operation(join_operations.show_set, id=id))

    def create_training_set(
        self,
        rows: Any,
        features: FeatureSelection,
        *,
        splits: Mapping[str, tuple[TimestampLike | None, TimestampLike | None]] | None = None,
        shares: Mapping[str, float] | None = None,
        **options: Any,
    ) -> CreatedTrainingSet:
        """Creates and stores a training set, and returns its metadata.

        Args:
            rows: A file or table with entity keys and a time column.
            features: An applied service or views, or references.
            splits: Maps split names to ``(from, until)`` periods.
            shares: Maps split names to percentages of entities.
            **options: The options of ``write_join``.
        """
        if splits is not None and not (
            isinstance(splits, Mapping) and all(map(_is_period, splits.values()))
        ):
            hint = "Pass splits={'train': (None, cutoff), 'test': (cutoff, None)}."
            raise BadInput(f"splits={splits!r} must map split names to time ranges", hint)
        periods = {
            name: f"{format_time_arg(start) or ''}..{format_time_arg(end) or ''}"
            for name, (start, end) in (splits or {}).items()
        }
        # Permissions and erasure find stored sets through the catalog, so drafts would not do.
        request = self._build_join_request(self._applied_features(features), **options)
        request |= {"splits": periods, "shares": shares or {}}
        return as_result(
            self._run_long_operation(
                join_operations.create_set, "join", files={"rows": rows}, request=request
            )
        )

    def rebuild_set(self, id: str, out: str | Path = "") -> RebuiltTrainingSet:
        """Rebuilds a training set and compares it with the original.

        The result's ``answer`` field is ``bit-equal``, ``erased``, ``gone`` or ``different``.

        Args:
            id: The training set's id, or a unique prefix.
            out: An optional Parquet file to write the rebuilt data to.
        """
        return as_result(
            self._run_long_operation(join_operations.rebuild_set, "rebuild", out=out, id=id)
        )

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
        platform, caller = self._direct_access("open a dataset")
        from tondo.app.data.service.datasets import RowSelection, open_dataset

        times = map(format_time_arg, (since, until, as_of))
        table = self._applied_name(table)
        return open_dataset(platform, caller, table, RowSelection.parse(columns, split, *times))

    def tables(self) -> Listing[ListedTable]:
        """Lists the lake's tables with their sizes and snapshot counts."""
        return Listing(self._run_operation(lake_operations.list_tables))

    def table_history(self, table: str | Source) -> Listing[TableSnapshot]:
        """Lists a table's snapshots, newest first."""
        table = self._table_name(table)
        return Listing(self._run_operation(lake_operations.table_history, table=table))

    def maintain(
        self,
        table: str | Source | None = None,
        *,
        dry_run: bool = False,
        project: str | Path | None = None,
    ) -> Listing[MaintainedTable]:
        """Compacts small files and expires old snapshots.

        Args:
            table: The table to maintain (default: all tables).
            dry_run: Report the changes without applying them.
            project: A project to read the definitions from.
        """
        table = table and self._table_name(table)
        request = {"table": table, "dryRun": dry_run, "definitions": self._definitions(project)}
        return Listing(
            self._run_long_operation(lake_operations.maintain, "maintain", request=request)
        )

    def publish(self) -> Listing[PublishedTable]:
        """Publishes the lake's tables to the external catalog.

        If a table cannot be published, its ``problem`` field contains the error.
        """
        return Listing(self._run_long_operation(lake_operations.publish, "publish"))


def _is_period(period: object) -> bool:
    return isinstance(period, Collection) and not isinstance(period, str) and len(period) == 2
