"""Features: found, loaded, joined, put online and read."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Unpack

from tondo.app import operations
from tondo.app.client.arguments import (
    Length,
    Moment,
    Rows,
    Span,
    Written,
    joined,
    json_row,
    length_text,
    span_text,
    split_written,
    time_text,
)
from tondo.app.client.calls import Calls
from tondo.app.client.results import Listing, Result, has_notes
from tondo.app.data.service.load_remarks import rejection_remarks

if TYPE_CHECKING:
    import pyarrow as pa


_PAGE = 10_000
"""As many rows as an operation returns at most."""


class Features(Calls):
    """Features: found, loaded, joined, put online and read."""

    def features(self, text: str = "") -> Listing:
        """Every feature, or those that match all the words of ``text``."""
        return Listing(self.search_features(text, limit=None)["features"])

    def search_features(
        self,
        text: str = "",
        *,
        owner: str | None = None,
        tag: str | None = None,
        entity: str | None = None,
        source: str | None = None,
        deprecated: bool | None = None,
        limit: int | None = 100,
        offset: int = 0,
    ) -> Result:
        """The ``features`` that match, the best first, and how many there are (``total``)."""
        filters: dict[str, Any] = {"text": text, "owner": owner, "tag": tag, "entity": entity}
        filters |= {"source": source, "deprecated": deprecated}
        rows: list[dict[str, Any]] = []
        while True:
            size = _PAGE if limit is None else min(limit - len(rows), _PAGE)
            place = offset + len(rows)
            page = self._do(
                operations.features.search_features, **filters, limit=size, offset=place
            )
            rows += page["features"]
            if not page["features"] or len(rows) in (limit, page["total"] - offset):
                return Result({**page, "features": rows})

    def describe(self, ref: str) -> Result:
        """Everything about a view, feature, service, source, column or model, and who uses it."""
        return Result(self._do(operations.features.describe, of=ref))

    def preview(
        self,
        rows: Any,
        source: str | None = None,
        *,
        limit: int = 3,
        project: str | Path | None = None,
        **written: Unpack[Written],
    ) -> Result:
        """Shows how rows or a file would be read, for a source or with a suggested schema."""
        request: dict[str, Any] = {"source": source, "limit": limit, "written": written}
        request["definitions"] = self._definitions(project)
        return Result(
            self._work(operations.data.preview, "preview", files={"rows": rows}, request=request)
        )

    def ingest(
        self,
        source: str,
        rows: Any,
        *,
        stream: bool = False,
        again: bool = False,
        replace: Span | None = None,
        sync: bool = False,
        project: str | Path | None = None,
        **written: Unpack[Written],
    ) -> Result:
        """Puts rows into a source's lake table, or through its event log with ``stream``.

        Rows that were ingested before are skipped, unless ``again`` is set. ``replace`` is a range
        of event time (a UTC day, FROM/UNTIL as text or a pair, or ``all``) whose rows the new ones
        replace. With ``sync``, the rows are all files of the source, as in ``tondo deploy``: edited
        ones add only their new rows, and raise Conflict if they have corrections. The other options
        say how the rows are written, such as ``times="Europe/Berlin"``.
        """
        from tondo.app.client.arrow_tables import load_readable

        request: dict[str, Any] = {"stream": stream, "again": again, "replace": span_text(replace)}
        request |= {"written": written, "definitions": self._definitions(project)}
        if sync:
            paths = rows if isinstance(rows, list | tuple) else [rows]
            request["sync"] = [str(p) if isinstance(p, str | Path) else "FILE" for p in paths]
        work = partial(self._work, operations.data.ingest, f"ingest {source}", source=source)
        done = load_readable(rows, lambda some: work(files={"rows": some}, request=request))
        if has_notes.get():  # a command prints these counts in its summary
            return Result(done)
        return Result({**done, "remarks": [*done.get("remarks", ()), *rejection_remarks(done)]})

    def join(
        self,
        rows: Any,
        features: str | Iterable[str],
        *,
        time: str = "event_time",
        inclusive: bool = False,
        label: str | None = None,
        within: Length | None = None,
        label_on: str | Iterable[str] = (),
        as_of: Moment | None = None,
        **more: Unpack[Rows],
    ) -> pa.Table:
        """Joins each row with the features as of its ``time``; rows keep their order.

        ``features`` is a service, or ``view:feature`` and ``view:*`` references; each gives a
        column ``view__feature``. ``label`` (``source:column``) adds the first later value that
        became known ``within`` that time (default: a week), matched on the columns ``label_on``
        (default: the entity keys); with ``label_id``, it adds the newest value of that id.
        ``as_of`` reads the lake as it was at that time. The other options say how the
        rows are written, such as ``times="Europe/Berlin"``.

        Rows keep their order and their other columns. An unnamed pandas index is dropped.
        """
        from tondo.app.client.arrow_tables import with_added_columns

        options: dict[str, Any] = {
            "time": time,
            "inclusive": inclusive,
            "label": label,
            "within": within,
        }
        options |= {"label_on": label_on, "as_of": as_of, **more}
        with self._scratch() as folder:
            return with_added_columns(
                rows,
                folder / "joined.arrow",
                lambda some, out: self.write_join(some, features, out, **options),
                may_drop_rows=more.get("unlabelled") == "drop",
            )

    def write_join(
        self, rows: Any, features: str | Iterable[str], out: str | Path, **options: Any
    ) -> Result:
        """Joins rows as ``join`` does, and writes them to a file.

        Without ``rows``, these are all entities ``since`` a time and ``until`` another, once or
        ``every`` so often.
        """
        request = self._rows(features, **options)
        return Result(
            self._work(operations.data.join, "join", files={"rows": rows}, out=out, request=request)
        )

    def materialize(self, view: str, until: Moment | None = None) -> Result:
        """Loads a view's history into the online store: the rows available before ``until``."""
        request, title = {"until": time_text(until)}, f"materialize {view}"
        return Result(self._work(operations.data.materialize, title, view=view, request=request))

    def replay(self, source: str) -> Result:
        """Turns the dead letters of a topic into events if they now fit, each exactly once."""
        return Result(self._work(operations.data.replay_topic, f"replay {source}", source=source))

    def resume(self, source: str, start: str = "") -> Result:
        """Continues reading a topic that has stopped.

        If its offsets are no longer valid, ``start`` is ``earliest``, ``latest`` or ``0:120,1:95``.
        """
        return Result(self._do(operations.data.resume_topic, source=source, start=start))

    def get(
        self,
        service: str | Iterable[str],
        keys: Mapping[str, Any],
        *,
        request: Mapping[str, Any] | None = None,
        at: Moment | None = None,
        explain: bool = False,
        text: bool = False,
    ) -> Result:
        """Reads the online features of one entity: ``values`` and their ``states``.

        With ``text``, keys and request fields are converted from text.
        """
        query: dict[str, Any] = {"features": joined(service), "keys": json_row("keys", keys)}
        query |= {"request": json_row("request", request), "at": time_text(at)}
        query |= {"explain": explain, "text": text}
        return Result(self._do(operations.data.read_values, request=query))

    def stats(
        self,
        view: str,
        *,
        since: Moment | None = None,
        until: Moment | None = None,
        rows: int = 50_000,
    ) -> Result:
        """Computes statistics of a view's features from a sample of at most ``rows`` events."""
        request = {"from": time_text(since), "until": time_text(until), "rows": rows}
        title = f"statistics of {view}"
        return Result(
            self._work(operations.data.compute_statistics, title, view=view, request=request)
        )

    def check(self, service: str) -> Result:
        """Compares served feature values with their offline recomputation."""
        return Result(self._work(operations.data.check, f"check {service}", service=service))

    def snapshot(self) -> Listing:
        """Saves the features of tier 1 models, for outages of the online store."""
        return Listing(self._work(operations.data.take_snapshot, "snapshot"))

    def _rows(
        self,
        features: str | Iterable[str],
        *,
        within: Length | None = None,
        label_on: str | Iterable[str] = (),
        as_of: Moment | None = None,
        since: Moment | None = None,
        until: Moment | None = None,
        every: Length | None = None,
        label_id: str = "",
        project: str | Path | None = None,
        **more: Any,
    ) -> dict[str, Any]:
        """The request to join rows; ``more`` has fields of it, and how the rows are written."""
        request = {"features": joined(features), **split_written(more)}
        request |= {"within": length_text(within), "labelOn": joined(label_on) or None}
        request |= {"labelId": label_id or None, "asOf": time_text(as_of)}
        request |= {"from": time_text(since), "until": time_text(until)}
        return {**request, "every": length_text(every), "definitions": self._definitions(project)}

    def offline_views(self, service: str) -> list[str]:
        """The views of a service that are not in the online store."""
        return list(self._do(operations.data.offline_views, service=service))
