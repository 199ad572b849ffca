"""Operations for point-in-time joins and training sets."""

from __future__ import annotations

import math
from collections.abc import Mapping
from pathlib import Path
from typing import Annotated, Any, Literal

from tondo.app.access.roles import Identity, Role
from tondo.app.data.features.results.joins import (
    CreatedTrainingSet,
    JoinSummary,
    RebuiltTrainingSet,
    TrainingSetRecord,
)
from tondo.app.data.features.service import retrieval
from tondo.app.data.features.service.caller_features import (
    build_caller_library,
    check_readable,
    resolve_caller_plan,
)
from tondo.app.data.features.service.datasets import name_table
from tondo.app.data.features.service.visibility import (
    get_visible_training_set,
    record_training_set_creator,
    visible_training_sets,
)
from tondo.app.errors import BadInput, Usage, usage
from tondo.app.installation.compose import Platform
from tondo.app.operations.data_access import DataAccess
from tondo.app.operations.declaring import NewFile, Scope, file_field, operation
from tondo.app.operations.fields import (
    Accepts,
    AppliedFeatures,
    Duration,
    Internal,
    Option,
    Request,
    Time,
    doc,
)
from tondo.app.operations.permissions import mask_not_found, scope_to_caller
from tondo.app.operations.reading import (
    name_data,
    name_features,
    returns_data,
)
from tondo.app.operations.requests import (
    DefinitionsField,
    FormatField,
    OutputType,
    Written,
    parse_optional_time,
)
from tondo.app.projects.user_code import store_plan_functions
from tondo.app.times import parse_as_of, parse_time
from tondo.features.definitions.library import Library
from tondo.features.definitions.plan import ServicePlan
from tondo.features.definitions.sources import Source
from tondo.features.durations import parse_duration
from tondo.features.findings.reporting import stop_on_errors
from tondo.features.findings.results import read_findings, set_findings
from tondo.features.offline.retrieval.dated_spine import DateRange
from tondo.features.offline.retrieval.labels import Label
from tondo.features.offline.retrieval.splits import Split, entity_splits
from tondo.features.system.progress import ProgressCallback

_DEFAULT_LABEL_HORIZON = "7d"
_NO_FILE = NewFile("")


class Rows(Request):
    """The inputs of a join: either ``rows``, or a period to generate rows for."""

    features: str
    rows: str | None = file_field(None, description="A table with entity keys and a time column.")
    written: FormatField = Written()
    time: Annotated[str, doc("The rows' time column."), Option(metavar="COLUMN")] = "event_time"
    inclusive: Annotated[bool, doc("Also use events at exactly the row's time.")] = False
    since: Annotated[
        Time | None, doc("Without rows, generate them from this time on.", alias="from")
    ] = None
    until: Annotated[Time | None, doc("Without rows, generate them up to this time.")] = None
    every: Annotated[
        Duration | None,
        doc(
            "Generate a row per entity at this interval, such as `1d`. Default: one row at the "
            "end for each entity seen in the period."
        ),
    ] = None
    label: Annotated[
        str | None,
        Accepts("label", "Label | str | None"),
        doc(
            "Add a column `label`. A `Label`, or its name in the project, is null for immature "
            "rows. `source:column` gives the first value after the row's time."
        ),
        Option(metavar="LABEL"),
    ] = None
    label_definition: Annotated[
        dict[str, Any] | None, doc("A serialized `Label`, instead of `label`."), Internal()
    ] = None
    within: Annotated[
        Duration | None, doc("The maximum delay between a row and its label. Default: `7d`.")
    ] = None
    label_on: Annotated[
        str | None,
        Accepts("columns", "str | Iterable[str] | None"),
        doc("The columns to match labels on. Default: the entity keys."),
        Option(metavar="COLUMN,…"),
    ] = None
    label_id: Annotated[
        str | None,
        doc("Match labels by this id column, and use the newest label."),
        Option(metavar="COLUMN"),
    ] = None
    unlabelled: Annotated[Literal["null", "drop"], doc("What becomes of rows without a label.")] = (
        "null"
    )
    as_of: Annotated[
        Time | None, doc("Read the lake as of this time; a date means the end of that day.")
    ] = None
    definitions: DefinitionsField = []


class Join(Rows):
    """A join request, with the format of the output file."""

    features: Annotated[
        str,
        Accepts("features_or_drafts", "FeatureSelection"),
        doc("A feature service, or `view:feature,view:*`."),
    ]
    type: OutputType = "parquet"
    drafts: Annotated[
        list[Any],
        doc(
            "Serialized views and services that need not be applied, and references to applied "
            "ones. Requires an empty `features`.",
            max_length=1_000,
        ),
        Internal(),
    ] = []


class NewSet(Rows):
    """A request to create a training set."""

    # Permissions and erasure find stored sets through the catalog, so drafts would not do.
    features: AppliedFeatures
    splits: Annotated[
        dict[str, str],
        Accepts(
            "periods", "Mapping[str, tuple[TimestampLike | None, TimestampLike | None]] | None"
        ),
        doc("Maps split names to periods: `(from, until)` in Python, and `FROM..UNTIL` in JSON."),
    ] = {}
    shares: Annotated[dict[str, float], doc("Maps split names to percentages of entities.")] = {}


@operation(
    "POST",
    "/joins",
    Role.VIEWER,
    Scope.CHOSEN,
    changes=False,
    python="write_join(rows, features, out, *, project=definitions)",
)
@returns_data("join")
def join(
    platform: Platform, who: Identity, request: Join, advance: ProgressCallback, out: NewFile
) -> JoinSummary:
    """Runs a point-in-time join, and writes the result to a Parquet, CSV or Arrow file."""
    if request.drafts:
        return _join_drafts(platform, who, request, advance, Path(out))
    with usage():
        plan, options = _plan_join(platform, who, request)
    summary = retrieval.join(platform, plan, options, Path(out), advance)
    _name_joined_data(platform, request, plan, options, summary["rows"])
    return summary


@operation(
    "POST",
    "/sets",
    Role.DEVELOPER,
    Scope.CHOSEN,
    python="create_training_set(rows, features, *, project=definitions)",
)
@returns_data("join")
def create_set(
    platform: Platform, who: Identity, request: NewSet, advance: ProgressCallback
) -> CreatedTrainingSet:
    """Runs a point-in-time join and stores the result as a reproducible training set."""
    with usage():
        if request.as_of is not None:
            raise BadInput("a training set always uses the latest data", "Remove as_of.")
        plan, options = _plan_join(platform, who, request)
        splits = _parse_splits(tuple(plan.key_columns), request)
    store_plan_functions(platform, [plan])
    training_set = retrieval.create_set(platform, plan, options, splits, advance)
    record_training_set_creator(platform, who, training_set["id"])
    _name_joined_data(platform, request, plan, options, training_set["rows"])
    return training_set


@operation(
    "POST",
    "/sets/{id}/rebuild",
    Role.VIEWER,
    Scope.CHOSEN,
    changes=False,
    python="rebuild_set(id, out)",
)
@returns_data("rebuild")
def rebuild_set(
    platform: Platform, who: Identity, id: str, advance: ProgressCallback, out: NewFile = _NO_FILE
) -> RebuiltTrainingSet:
    """Rebuilds a training set and compares it with the original. It can keep the rows as Parquet.

    The result's ``answer`` is ``bit-equal``, ``erased``, ``gone`` or ``different``.
    """
    training_set = get_visible_training_set(platform, who, id)
    name_table(platform, training_set)
    return retrieval.rebuild_set(platform, training_set.id, Path(out) if out else None, advance)


def _name_joined_data(
    platform: Platform, request: Rows, plan: ServicePlan, options: retrieval.JoinOptions, rows: int
) -> None:
    what, sources = f"rows={rows}", list[Source]()
    if request.definitions or not request.features:  # the views' names say nothing about the data
        what, sources = f"{what}, unapplied definitions", [each.view.source for each in plan.views]
    is_service = bool(request.features) and ":" not in request.features
    name_features(platform, plan, what, is_service=is_service)
    sources += [options.label.source] if options.label else []
    sources += [options.window_label.definition.source] if options.window_label else []
    for name, table in {source.name: source.table for source in sources}.items():
        name_data(platform, f"Source/{name}", f"{what}, table={table}")


def _plan_join(
    platform: Platform, identity: Identity, request: Rows
) -> tuple[ServicePlan, retrieval.JoinOptions]:
    library = build_caller_library(platform, identity, request.definitions)
    plan = resolve_caller_plan(
        platform, identity, library, request.features, is_applied=not request.definitions
    )
    return plan, _join_options(platform, identity, library, plan, request)


def _join_drafts(
    platform: Platform, identity: Identity, request: Join, advance: ProgressCallback, out: Path
) -> JoinSummary:
    from tondo.app.data.features.service.drafts import plan_drafts

    with usage():
        if request.features:
            raise BadInput("drafts cannot be combined with features", "List both in drafts.")
        library = build_caller_library(platform, identity, request.definitions)
        drafts = plan_drafts(
            platform, identity, library, request.drafts, is_applied=not request.definitions
        )
        if not request.definitions:  # a reference may lead on to views that the drafts do not name
            access = DataAccess(platform, identity)
            access.require(access.rights.can_read_plan(drafts.plan), "this join")
        label_source = drafts.sources.get((request.label or "").partition(":")[0])
        options = _join_options(platform, identity, library, drafts.plan, request, label_source)
        remarks = drafts.remarks
        if drafts.untried:
            from tondo.app.projects.apply import (
                try_drafts,  # slow to import
            )

            scoped_platform = scope_to_caller(platform, identity)
            spine = retrieval.first_spine_rows(drafts.plan, options)
            remarks += try_drafts(
                scoped_platform, identity, library, drafts.untried, spine, request.time
            )
    stop_on_errors(remarks, "nothing was joined")
    summary = retrieval.join(platform, drafts.plan, options, out, advance)
    _name_joined_data(platform, request, drafts.plan, options, summary["rows"])
    return set_findings(summary, [*remarks, *read_findings(summary)])


def _join_options(
    platform: Platform,
    identity: Identity,
    library: Library,
    plan: ServicePlan,
    request: Rows,
    draft_source: Source | None = None,
) -> retrieval.JoinOptions:
    label = window_label = None
    if request.label_definition is None:
        label = _resolve_label(platform, identity, library, plan, request, draft_source)
    elif request.label or request.within or request.label_on or request.label_id:
        raise Usage(
            "a Label has its own window and keys",
            "Remove --within, --label-on and --label-id. Set within= and on= in the Label.",
        )
    else:
        from tondo.app.data.features.service.join_labels import bind_label

        window_label = bind_label(
            platform,
            identity,
            library,
            request.label_definition,
            inclusive=request.inclusive,
            has_regular_rows=request.rows is None,
        )
    return retrieval.JoinOptions(
        spine=_resolve_spine(request),
        time_column=request.time,
        inclusive=request.inclusive,
        label=label,
        window_label=window_label,
        drop=request.unlabelled == "drop",
        as_of=None if request.as_of is None else parse_as_of(request.as_of),
        format=request.written.format,
    )


def _resolve_label(
    platform: Platform,
    identity: Identity,
    library: Library,
    plan: ServicePlan,
    request: Rows,
    draft_source: Source | None = None,
) -> Label | None:
    if not request.label:
        label_options = {
            "within": request.within,
            "label-on": request.label_on,
            "label-id": request.label_id,
            "unlabelled": request.unlabelled == "drop",
        }
        for option in (name for name, is_set in label_options.items() if is_set):
            raise Usage(f"{option} requires a label", "Add --label SOURCE:COLUMN.")
        return None
    if request.label_id and request.label_on and request.label_id != request.label_on:
        raise Usage(
            "--label-on and --label-id specify different columns",
            "Use --label-on for the first label after each row, or --label-id for the latest.",
        )
    if draft_source is not None:
        ref, library = request.label, Library.from_definitions([draft_source])
    else:
        ref = scope_to_caller(platform, identity).resolve_label(request.label)
        source = ref.partition(":")[0]
        with mask_not_found(identity, "Label", request.label):
            library.source(source)
            if not request.definitions:
                with platform.catalog() as catalog:
                    check_readable(catalog, identity, {f"Source/{source}"})
    horizon = parse_duration(request.within or _DEFAULT_LABEL_HORIZON)
    columns = request.label_id or request.label_on or ""
    names = tuple(name.strip() for name in columns.split(",") if name.strip())
    return retrieval.resolve_label(library, plan, ref, horizon, names, bool(request.label_id))


def _resolve_spine(request: Rows) -> Path | DateRange:
    """Returns the request's spine: an input file, or a date range to generate rows for."""
    if request.rows is not None:
        if request.since or request.until or request.every:
            raise Usage(
                "rows cannot be combined with from, until or every",
                "Pass either a file of rows or a time range.",
            )
        return Path(request.rows)
    if request.since is None or request.until is None:
        raise Usage("no rows to join", "Pass a file of rows, or a time range (from and until).")
    step = None if request.every is None else parse_duration(request.every)
    zone = request.written.format.zone
    dates = DateRange(parse_time(request.since, zone), parse_time(request.until, zone), step)
    dates.times()
    return dates


def _parse_splits(keys: tuple[str, ...], request: NewSet) -> Mapping[str, Split]:
    periods: dict[str, Split] = {}
    for name, period in request.splits.items():
        start, separator, end = period.partition("..")
        if not separator:
            message = f"split {name}={period} is not a valid time range"
            raise Usage(message, "For example: train=..2013-10-01T00:00Z.")
        periods[name] = (parse_optional_time(start), parse_optional_time(end))
    if duplicates := sorted(periods.keys() & request.shares.keys()):
        raise Usage(
            f"split {duplicates[0]!r} cannot have both a time range and a percentage",
            "Remove either the time range or the percentage.",
        )
    if not all(map(math.isfinite, request.shares.values())):
        raise Usage("split percentages must be finite numbers", "Use percentages, such as fit=80.")
    if len(request.shares) > 1 and math.isclose(sum(request.shares.values()), 1):
        percent_list = ", ".join(
            f"{name}={share * 100:g}" for name, share in request.shares.items()
        )
        raise Usage(
            "split sizes must be percentages, not fractions that add up to 1",
            f"Use {percent_list}.",
        )
    bucket_counts = {name: round(percent * 10) for name, percent in request.shares.items()}
    return {**periods, **entity_splits(keys, bucket_counts)}


@operation("GET", "/sets", Role.VIEWER, Scope.CHOSEN, python="sets()")
def list_sets(platform: Platform, who: Identity) -> list[TrainingSetRecord]:
    """Lists the training sets in the caller's projects, newest first."""
    return [retrieval.training_set_record(each) for each in visible_training_sets(platform, who)]


@operation("GET", "/sets/{id}", Role.VIEWER, Scope.CHOSEN, python="training_set(id)")
def show_set(platform: Platform, who: Identity, id: str) -> TrainingSetRecord:
    """Returns a training set's inputs and location. Accepts an id or a unique prefix."""
    return retrieval.training_set_record(get_visible_training_set(platform, who, id))
