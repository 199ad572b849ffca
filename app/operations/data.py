"""Data: previewed, loaded, joined with features, put online, read and checked."""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Annotated, Any, Literal

from pydantic import BaseModel, ConfigDict, Field

from tondo.app.access.roles import EVERYWHERE, Identity, Role
from tondo.app.catalog.definitions import library_of
from tondo.app.catalog.dependents import needs_of
from tondo.app.catalog.resources import DEFINITIONS, of_definition
from tondo.app.data.service import online, outage_snapshots, retrieval, statistics
from tondo.app.data.service.ingest import given_row, put_in, request_row
from tondo.app.data.service.previews import preview_file
from tondo.app.data.service.visibility import mark_set, visible_set
from tondo.app.errors import BadInput, NotFound, Usage, usage
from tondo.app.installation.compose import Platform
from tondo.app.monitoring.service import served_check
from tondo.app.operations.declaring import Advance, NewFile, Scope, operation, sent_file
from tondo.app.operations.permissions import Data, hidden_as, of_caller, refuse_without, seen
from tondo.app.operations.reach import Reach
from tondo.app.operations.resources import wanted_resources
from tondo.app.streams.service import topics
from tondo.app.times import read_as_of, read_duration, read_moment, read_span
from tondo.features.library import Library
from tondo.features.offline.dated_spine import Dates
from tondo.features.offline.ingest import ALL_TIME
from tondo.features.offline.labels import Label
from tondo.features.offline.splits import Split, entity_splits
from tondo.features.plan import ServicePlan, resolve
from tondo.features.reading.format import Format
from tondo.features.resolution import service_of

_WITHIN = "7d"


class Written(BaseModel):
    """How a file is written, where that is not evident; see ``tondo features preview``."""

    model_config = ConfigDict(extra="forbid")

    times: str | None = None
    dates: str | None = None
    decimal: str | None = None
    encoding: str | None = None
    sheet: str | None = None

    @property
    def format(self) -> Format:
        """The same for the readers of files. Raises Usage."""
        with usage():
            return Format(**self.model_dump())


Type = Literal["parquet", "csv", "arrow"]
"""The types of files with results."""
Definitions = Annotated[
    list[Any],
    Field(max_length=20_000, description="Definitions to use instead of the applied ones."),
]


class Preview(BaseModel):
    """A file to read, for a source or with a suggested schema."""

    model_config = ConfigDict(extra="forbid")

    rows: str = sent_file(description="The id of a file.")
    written: Written = Written()
    source: str | None = None
    limit: Annotated[int, Field(ge=1, le=100, description="How many rows to show.")] = 3
    definitions: Definitions = []


class Ingest(BaseModel):
    """Rows to load into the lake; ``replace`` is a range of event time whose rows they replace.

    It can also be ``all``. ``sync`` says that they are all files of the source, which may have been
    edited since they were loaded; it has their names, for hints.
    """

    model_config = ConfigDict(extra="forbid")

    rows: list[str] = sent_file(min_length=1, description="The ids of files.")
    written: Written = Written()
    stream: bool = False
    again: bool = False
    replace: str | None = None
    sync: list[str] = []
    definitions: Definitions = []


class Rows(BaseModel):
    """What to join with features; the fields are the options of ``tondo features join``.

    It needs ``rows``, or a period (``from``, ``until``) whose entities are the rows.
    """

    model_config = ConfigDict(extra="forbid")

    features: Annotated[str, Field(description="A feature service, or `view:feature,view:*`.")]
    rows: str | None = sent_file(None, description="The id of a file.")
    written: Written = Written()
    since: Annotated[str | None, Field(alias="from")] = None
    until: str | None = None
    every: str | None = None
    time: str = "event_time"
    inclusive: bool = False
    label: str | None = None
    within: str | None = None
    label_on: Annotated[str | None, Field(alias="labelOn")] = None
    label_id: Annotated[str | None, Field(alias="labelId")] = None
    unlabelled: Literal["null", "drop"] = "null"
    as_of: Annotated[str | None, Field(alias="asOf")] = None
    definitions: Definitions = []


class Join(Rows):
    """Rows to join with features, and the type of the file that gets them."""

    type: Type = "parquet"


class NewSet(Rows):
    """Rows to join into a training set.

    ``splits`` has periods such as ``..2013-10-01Z`` by name, ``shares`` percentages of entities.
    """

    splits: dict[str, str] = {}
    shares: dict[str, float] = {}


class Values(BaseModel):
    """Whose online features to read; ``text`` converts keys and fields that are given as text."""

    model_config = ConfigDict(extra="forbid")

    features: Annotated[str, Field(description="A feature service, or `view:feature,view:*`.")]
    keys: dict[str, Any]
    request: dict[str, Any] = {}
    at: str | None = None
    explain: bool = False
    text: bool = False


class Until(BaseModel):
    """The time up to which data counts, by default now."""

    model_config = ConfigDict(extra="forbid")

    until: str | None = None


class Sample(BaseModel):
    """The events of a view to describe: a period, and how many of them at most."""

    model_config = ConfigDict(extra="forbid")

    since: Annotated[str | None, Field(alias="from")] = None
    until: str | None = None
    rows: Annotated[int, Field(ge=1)] = 50_000


@operation("POST", "/previews", Role.VIEWER, Scope.CHOSEN, changes=False)
def preview(platform: Platform, who: Identity, request: Preview, advance: Advance) -> Data:
    """Shows how a file would be read: columns, types, first values, and what is unclear."""
    advance("read", 0, 0)
    source = None
    if request.source is not None:
        name = of_caller(platform, who).called("Source", request.source)
        if not request.definitions:
            seen(who, platform, {"source": name})
        source = library_for(platform, who, request.definitions).source(name)
    return preview_file(platform, Path(request.rows), request.written.format, source, request.limit)


@operation("POST", "/sources/{source}/rows", Role.DEVELOPER, noted="Source")
def ingest(
    platform: Platform, who: Identity, source: str, request: Ingest, advance: Advance
) -> Data:
    """Loads rows into the lake table of a source."""
    if request.definitions:  # they could name any table for the source
        refuse_without(who, Role.OPERATOR, EVERYWHERE)
    with usage():
        span = ALL_TIME if request.replace == "all" else None
        if request.replace not in (None, "all"):
            span = read_span(str(request.replace))
        if request.sync and (span or request.stream or request.again):
            raise BadInput(
                "sync decides how rows are loaded", "Leave out replace, stream and again."
            )
        if span is not None and request.stream:
            raise BadInput("a stream cannot replace rows", "Leave out stream or replace.")
    return put_in(
        platform,
        library_for(platform, who, request.definitions),
        source,
        [Path(file) for file in request.rows],
        span=span,
        stream=request.stream,
        again=request.again,
        sync=request.sync,
        format=request.written.format,
        advance=advance,
    )


@operation("POST", "/joins", Role.VIEWER, Scope.CHOSEN, changes=False)
def join(platform: Platform, who: Identity, request: Join, advance: Advance, out: NewFile) -> Data:
    """Joins rows with features as of their times; the result is a file."""
    with usage():
        plan, rows = _joined(platform, who, request)
    return retrieval.join(platform, plan, rows, Path(out), advance)


@operation("POST", "/sets", Role.DEVELOPER, Scope.CHOSEN)
def create_set(platform: Platform, who: Identity, request: NewSet, advance: Advance) -> Data:
    """Joins rows into a stored training set, which can be rebuilt from its record."""
    with usage():
        if request.as_of is not None:
            raise BadInput("a training set is made of the latest data", "Leave out as_of.")
        plan, rows = _joined(platform, who, request)
        splits = _splits(tuple(plan.key_columns), request)
    created = retrieval.create_set(platform, plan, rows, splits, advance)
    mark_set(platform, who, created["id"])
    return created


@operation("POST", "/sets/{id}/rebuild", Role.VIEWER, Scope.CHOSEN, changes=False)
def rebuild_set(platform: Platform, who: Identity, id: str, advance: Advance, out: NewFile) -> Data:
    """Rebuilds a training set and compares it with the original."""
    id = visible_set(platform, who, id).id
    return retrieval.rebuild_set(platform, id, Path(out) if out else None, advance)


@operation("POST", "/views/{view}/materialization", Role.DEVELOPER, noted="FeatureView")
def materialize(platform: Platform, view: str, request: Until, advance: Advance) -> Data:
    """Loads a view's history into the online store."""
    until = end_of(platform, request.until) if request.until else None
    return online.bring_online(platform, view, until, advance)


@operation("POST", "/sources/{source}/replay", Role.DEVELOPER, noted="Source")
def replay_topic(platform: Platform, source: str, advance: Advance) -> Data:
    """Turns the dead letters of a topic into events, if they now fit."""
    advance("replay", 0, 1)
    return topics.replay(platform, source)


@operation("POST", "/sources/{source}/resume", Role.DEVELOPER, noted="Source")
def resume_topic(platform: Platform, source: str, start: str = "") -> Data:
    """Continues reading a topic that has stopped."""
    return topics.resume(platform, source, start)


@operation("POST", "/views/{view}/statistics", Role.DEVELOPER)
def compute_statistics(platform: Platform, view: str, request: Sample, advance: Advance) -> Data:
    """Computes and stores statistics of a view's features."""
    with usage():
        between = _moment(request.since), _moment(request.until)
    return statistics.compute(platform, platform.library(), view, between, request.rows, advance)


@operation("POST", "/snapshots", Role.OPERATOR)
def take_snapshot(platform: Platform, advance: Advance) -> list[Data]:
    """Saves the features of tier 1 models, for outages of the online store."""
    return outage_snapshots.take(platform, platform.library(), advance)


@operation("POST", "/values", Role.VIEWER, Scope.CHOSEN, changes=False)
def read_values(platform: Platform, who: Identity, request: Values) -> Data:
    """Reads the online features of one entity: ``values`` and their ``states``."""
    library = platform.library()
    with usage():
        moment = _moment(request.at)
        plan = _plan(platform, who, library, request.features)
        read = request_row if request.text else given_row
        row = read(plan, request.keys, request.request)
    values = online.get_online(platform, plan, row, moment, request.explain)
    remarks = [
        f"no key {name} is given: features that depend on it are absent"
        for name in plan.key_columns.keys() - request.keys.keys()
    ]
    if "error" in values["states"].values():
        remarks += [
            f"{view} is not online yet: tondo features materialize {view}"
            for view in online.not_online(platform, plan)
        ]
    return {**values, **({"remarks": remarks} if remarks else {})}


@operation("GET", "/services/{service}/offline", Role.VIEWER)
def offline_views(platform: Platform, service: str) -> list[str]:
    """The views of a service that are not in the online store."""
    return online.not_online(platform, resolve(platform.library(), service))


@operation("POST", "/services/{service}/check", Role.VIEWER)
def check(platform: Platform, service: str, advance: Advance) -> Data:
    """Compares served feature values with their offline recomputation."""
    return served_check.check(platform, platform.library(), service, advance)


def library_for(platform: Platform, who: Identity, definitions: list[Any]) -> Library:
    """The applied definitions, or those of a project as if it were applied."""
    if not definitions:
        return platform.library()
    resources = wanted_resources(platform, who, definitions)
    with platform.catalog() as catalog:
        replaced = catalog.replaced("FeatureView")
    visible = [each for each in replaced if who.may(Role.VIEWER, each.project)]
    library = library_of(resources, visible)
    return platform.with_table_schemas(library)


def _joined(
    platform: Platform, who: Identity, request: Rows
) -> tuple[ServicePlan, retrieval.JoinOptions]:
    library = library_for(platform, who, request.definitions)
    plan = _plan(platform, who, library, request.features, is_applied=not request.definitions)
    rows = retrieval.JoinOptions(
        spine=_rows(request),
        time_column=request.time,
        inclusive=request.inclusive,
        label=_label(platform, who, library, plan, request),
        drop=request.unlabelled == "drop",
        as_of=None if request.as_of is None else read_as_of(request.as_of),
        format=request.written.format,
    )
    return plan, rows


def _plan(
    platform: Platform, who: Identity, library: Library, features: str, is_applied: bool = True
) -> ServicePlan:
    """The plan of features. Those that the caller may not read do not exist for them."""
    with hidden_as(who, "Features", features):
        refs = of_caller(platform, who).features_called(features)
        service = service_of(library, refs)
        if is_applied:
            named = () if ":" in refs else (f"FeatureService/{refs}",)
            _check_readable(platform, who, {*named, *needs_of(of_definition(service))})
        return resolve(library, service)


def _check_readable(platform: Platform, who: Identity, addresses: Iterable[str]) -> None:
    """Raises NotFound if one of these resources is neither the caller's to see nor shared."""
    with platform.catalog() as catalog:
        reach = Reach(catalog.resources(*DEFINITIONS, "Project"))
    if not all(who.may(role, project) for role, project in reach.reading(addresses)):
        raise NotFound("one of these is hidden")


def _label(
    platform: Platform, who: Identity, library: Library, plan: ServicePlan, request: Rows
) -> Label | None:
    if not request.label:
        about = {
            "within": request.within,
            "label-on": request.label_on,
            "label-id": request.label_id,
            "unlabelled": request.unlabelled == "drop",
        }
        for option in (name for name, is_given in about.items() if is_given):
            raise Usage(f"{option} needs a label", "Add --label SOURCE:COLUMN.")
        return None
    if request.label_id and request.label_on and request.label_id != request.label_on:
        raise Usage(
            "--label-on and --label-id name different columns",
            "Use --label-on for the first label after each row, or --label-id for the newest one.",
        )
    ref = of_caller(platform, who).label_called(request.label)
    source = ref.partition(":")[0]
    with hidden_as(who, "Label", request.label):
        library.source(source)
        if not request.definitions:
            _check_readable(platform, who, {f"Source/{source}"})
    horizon = read_duration(request.within or _WITHIN)
    columns = request.label_id or request.label_on or ""
    names = tuple(name.strip() for name in columns.split(",") if name.strip())
    return retrieval.label_of(library, plan, ref, horizon, names, bool(request.label_id))


def _rows(request: Rows) -> Path | Dates:
    """The file with the rows to join, or the dates at which all entities are."""
    if request.rows is not None:
        if request.since or request.until or request.every:
            raise Usage("rows cannot be combined with from, until or every", "Leave out one side.")
        return Path(request.rows)
    if request.since is None or request.until is None:
        raise Usage("there are no rows to join", "Give a file of rows, or from and until.")
    step = None if request.every is None else read_duration(request.every)
    zone = request.written.format.zone
    dates = Dates(read_moment(request.since, zone), read_moment(request.until, zone), step)
    dates.times()
    return dates


def _splits(keys: tuple[str, ...], request: NewSet) -> Mapping[str, Split]:
    periods: dict[str, Split] = {}
    for name, period in request.splits.items():
        start, dots, end = period.partition("..")
        if not dots:
            what = f"the split {name}={period} is not a period"
            raise Usage(what, "Write for example train=..2013-10-01T00:00Z.")
        periods[name] = (_moment(start), _moment(end))
    if both := sorted(periods.keys() & request.shares.keys()):
        raise Usage(f"the split {both[0]!r} has both a period and a share", "Remove one of them.")
    if not all(map(math.isfinite, request.shares.values())):
        raise Usage("a share is not a number", "Use percentages, such as fit=80.")
    if len(request.shares) > 1 and math.isclose(sum(request.shares.values()), 1):
        percents = ", ".join(f"{name}={share * 100:g}" for name, share in request.shares.items())
        raise Usage("the shares add up to 1, but they are percentages", f"Use {percents}.")
    thousandths = {name: round(percent * 10) for name, percent in request.shares.items()}
    return {**periods, **entity_splits(keys, thousandths)}


def end_of(platform: Platform, until: str | None) -> int:
    """A time up to which data counts, by default now. Raises Usage."""
    with usage():
        return platform.clock.now() if until is None else read_moment(until)


def _moment(text: str | None) -> int | None:
    return read_moment(text) if text else None
