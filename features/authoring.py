"""The definitions as users create them: the plain ones, plus methods that run an engine.

Engines import the classes in ``definitions/``, so those cannot import an engine. Stored definitions
load as the plain classes, which Tondo's own code uses, and compare equal to these.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any, Self

from tondo.features.definitions import labels, sources, views
from tondo.features.definitions.creations import collect_creations
from tondo.features.definitions.hints import reject_frame
from tondo.features.definitions.key_mappings import KeyMapping
from tondo.features.language.event_sequences import EventSequence
from tondo.features.values.checks import check_type


class Source(sources.Source):
    """A source of events: a table and, optionally, a stream of the same rows.

    Args:
        name: The source's name.
        table: The lake table. With ``at``, it is set to the external table's address or, if there
            is also a stream, holds the streamed events and defaults to ``lake.<name>``.
        event_time: The event timestamp column. Without it, the rows are facts: rows of
            the first load are valid for all time, and later rows from their arrival. All rows of
            an external table are valid for all time.
        stream: A stream name, or an external topic such as ``"kafka://broker:9092/orders"``,
            which is then stored in ``topic``.
        available_at: The column with each event's arrival timestamp. Defaults to the event
            time or, with a stream, to an added column with the log's append time.
        schema: Column types by name. Defaults to the table's schema.
        sequence: A column that breaks ties between events with equal timestamps.
        event_id: The column or columns that identify an event. Duplicates count once.
        lateness: An event is late if ``available_at - event_time`` exceeds this duration (µs).
            For a topic, the time at which the brokers had the message replaces ``available_at``.
        before_image: A bool column that is true for a row that retracts an earlier row, that is,
            the old row of an update or delete.
        keep: How long the lake retains rows after their event time (µs). None means forever.
        times: The time zone of naive timestamps, such as ``"Europe/Berlin"``.
        dates: Whether a date such as 01/02/2025 is day-first or month-first.
        decimal: The decimal separator.
        encoding: The encoding of text files.
        at: An external table to read in place, such as ``Delta("s3://bucket/trips")``.
        expect: Data quality rules: an ``Expect``, or its conditions by name.
        joins: Views of other entities. Each row gets their features as of the time it became
            known, in columns such as ``prices__price`` that views can aggregate. The ``joined``
            attribute holds their types.
        sheet: The sheet to read from workbooks.
        units: The unit symbol next to each column's numbers, such as ``{"amount": "$"}``.
        read_as: Strings to replace, by column, such as ``{"city": {"PARIS": "Paris", "?": None}}``.
        optional: Columns that a file may omit.
        duplicates_within: A row is a duplicate only if a copy with its ``event_id`` became
            available at most this long (µs) before it. None means at any earlier time.
        derived: A ``Select`` or ``RayData`` that computes the rows from other sources.
        boundary: With ``at`` and ``stream``, how to find the event time up to which the table is
            complete. Either the period that its job writes (µs, a day by default), of which the
            newest is left to the stream, or a column in which the job states that time.
    """

    __slots__ = ()

    @classmethod
    def from_frame(
        cls, name: str, frame: Any, *, event_time: str | None = "", **options: Any
    ) -> Self:
        """Defines a source with a frame's columns. Load the rows with ``store.ingest``.

        Args:
            name: The source's name. Its table defaults to ``lake.<name>``.
            frame: A pandas or Polars frame, an Arrow table, or other rows or files to ingest.
            event_time: The event timestamp column, or None if the rows are facts. It is required
                if any column looks like a time.
            **options: Other arguments of ``Source``. ``schema`` overrides the types of the columns
                that it lists. Times without a zone are read as UTC, unless ``times`` is set.
        """
        from tondo.features.frames.schema import with_frame_schema

        reject_frame("Source.from_frame", "name", name)
        overrides = options.pop("schema", None)
        check_type(f"source {name!r}", "schema", overrides, Mapping | None)
        if options.get("at") is None:
            options.setdefault("table", f"lake.{name}")
        with collect_creations(None):
            source = cls(name, event_time="" if event_time is None else event_time, **options)
        return with_frame_schema(source, frame, overrides or {}, may_be_facts=event_time is None)


class FeatureView(views.FeatureView):
    """A group of features for one entity, computed from one source.

    Args:
        name: The view's name, as used in ``view:feature`` references.
        entity: The entity that the features describe.
        source: The source of the events.
        features: Aggregations and derived expressions by name, such as
            ``{"spend_7d": sum(col("amount")).over(days(7))}``. A ``last_events`` becomes one
            feature per column.
        ttl: The maximum age of features that have no window, as a duration.
        hop: A duration that overrides the default hop of all windows. It must not exceed the
            shortest window's default hop.
        key: The column or expression that gives an event's entity key, such as
            ``{"band": col("age").bins([30, 60])}``. The default is the column of the same name.
    """

    __slots__ = ()

    if TYPE_CHECKING:  # the argument can have event sequences, which the attribute never has

        def __init__(
            self,
            name: str,
            *,
            entity: sources.Entity,
            source: sources.Source,
            features: Mapping[str, views.Feature | EventSequence],
            owner: str = "",
            ttl: int | None = None,
            hop: int | None = None,
            description: str = "",
            tags: Sequence[str] = (),
            deprecated: str = "",
            key: KeyMapping = ...,
        ) -> None: ...

    def test(
        self, rows: Any, at: Any, key: Any = None, request: Any = None, *, times: str | None = None
    ) -> dict[str, Any]:
        """Computes the features from in-memory rows, using the same code as batch joins.

        It issues the warnings that a plan would show.

        Args:
            rows: Source rows: a pandas or Polars frame, an Arrow table, or a list of dicts.
            at: The query time: a datetime with a time zone, or µs since 1970.
            key: The entity key: a value, a tuple or a dict. Optional if all rows have the same key.
            request: The request's fields, for features with ``including_request()``.
            times: The time zone of naive times and dates. Defaults to the source's ``times``.
        """
        from tondo.features.batch.view_test import test_view

        return test_view(self, rows, at, key, request, times)


class RequestView(views.RequestView):
    """On-demand features computed from request fields, the query time and other features.

    Args:
        name: The view's name, as used in ``view:feature`` references.
        request: Request field types by name, such as ``{"amount": float}``.
        features: Expressions by name, such as ``{"ratio": col("amount") / ref("orders:mean")}``.
    """

    __slots__ = ()

    def test(self, row: Mapping[str, Any], at: Any) -> dict[str, Any]:
        """Computes one request's features, using the same code as serving.

        A value in the ``error`` state is returned as null.

        Args:
            row: The request fields, plus other views' features keyed by ``view:feature``.
            at: The query time: a datetime with a time zone, or µs since 1970.
        """
        from tondo.features.batch.view_test import test_request

        return test_request(self, row, at)


class Label(labels.Label):
    """An outcome to predict: an aggregation of the events in a window after each row.

    For example: ``Label(purchases, count() == 0, within=days(60), on="customer_id")``.

    Args:
        source: The source of the events.
        outcome: An aggregation without ``over``, or an expression of several. Outside them,
            ``col`` reads the row and ``query_time()`` is its time. An empty sum is 0.
        within: The length of the window: a duration, or calendar months such as ``"1mo"``.
        on: The key that matches rows with events: an entity, one or more columns, or a mapping
            from the rows' columns to the source's.
        after: How long after the row the window starts.
        wait: How long after the window's end events may still become known. Defaults to 0 if
            they are known when they happen, and otherwise to the source's ``lateness``.
        closed: Whether the window includes its start (``"left"``) or its end (``"right"``).
            Defaults to ``"right"`` for rows that are the source's events, and else to ``"left"``.
        zone: The time zone whose calendar counts days and months. Otherwise a day is 24 hours.
        complete_from: The time from which the source has all events. Defaults to its first event.
        complete_until: The time up to which it has all events. Defaults to its last event.
    """

    __slots__ = ()

    def test(
        self, rows: Any, at: Any, key: Any = None, request: Any = None, *, times: str | None = None
    ) -> Any:
        """Computes one row's label from in-memory events, which are assumed to be complete.

        Args:
            rows: Source rows: a pandas or Polars frame, an Arrow table, or a list of dicts.
            at: The row's time: a datetime with a time zone, or µs since 1970.
            key: The row's key: a value, a tuple or a dict. Optional if all events have one key.
            request: The row's columns, if the outcome reads any.
            times: The time zone of naive times and dates. Defaults to the source's ``times``.
        """
        from tondo.features.labels.in_memory import test_label

        return test_label(self, rows, at, key, request, times)
