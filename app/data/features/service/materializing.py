"""Materializes a view together with its earlier definitions, grid copies and indexes in use."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager

from tondo.app.catalog.definitions import services_reading
from tondo.app.catalog.namespaces import VIEW
from tondo.app.catalog.view_versions import grids_in_use
from tondo.app.data.features.results.online import MaterializeResult
from tondo.app.data.features.service.foreign_versions import check_can_replace
from tondo.app.data.features.service.indexes import refresh_indexes
from tondo.app.data.features.service.materialization_review import review_outcome
from tondo.app.data.features.service.online import land_stream, materialize
from tondo.app.data.features.service.online_records import record_skipped, record_version
from tondo.app.data.features.service.placement import unknown_placed_views
from tondo.app.data.features.service.view_freshness import forget_event_times, publish_view
from tondo.app.errors import Conflict, NotFound, TondoError
from tondo.app.installation import entry_point
from tondo.app.installation.compose import Platform
from tondo.app.installation.home import Home
from tondo.app.installation.store_owner import claim_online_stores
from tondo.features.batch.bad_value_remarks import without_tracebacks
from tondo.features.definitions.derivations import upstream_sources
from tondo.features.definitions.grid import Grid
from tondo.features.definitions.joined import with_joined_sources
from tondo.features.definitions.views import FeatureView
from tondo.features.derived.side_tables import locate_views
from tondo.features.errors import BadInput
from tondo.features.findings import Finding
from tondo.features.findings.reporting import FindingError, stop_on_errors
from tondo.features.findings.results import read_findings, set_findings
from tondo.features.offline.freshness import caught_up_at, has_changed_before, newest_row
from tondo.features.offline.metadata_cache import sharing_metadata
from tondo.features.online.materialize import ApproveCallback, MaterializeOutcome
from tondo.features.online.view_ids import view_id
from tondo.features.stream.topics.history import wait_for_history
from tondo.features.system.file_locks import file_lock, is_locked
from tondo.features.system.progress import ProgressCallback
from tondo.features.user_code.failures import FunctionUnavailable

_TOPIC_TIMEOUT_S = 60.0


@sharing_metadata()
def materialize_with_older_versions(
    platform: Platform,
    ref: str,
    until: int | None,
    on_progress: ProgressCallback,
    *,
    full: bool = False,
    force: bool = False,
) -> MaterializeResult:
    """Materializes a view and any of its older definitions that are still in use.

    ``ref`` is the view's name, or ``name@fingerprint`` for a single definition. ``until`` (UTC µs)
    defaults to the current time, taken after any topic history has loaded. Raises NotFound for an
    unknown view or fingerprint, and BadInput for an unused definition. ``force`` allows emptying a
    view in use. It and ``full`` take over the online store of another installation.
    """
    ref = platform.resolve_name(VIEW, ref)
    views = [locate_views(platform.lake(), [each])[0] for each in _resolve_views(platform, ref)]
    main_view = views[0]
    if not platform.home.is_former:  # a former home gets a more specific error
        claim_online_stores(platform, force=force or full)
        if not (full or force):
            check_can_replace(platform, views)
    for source in with_joined_sources([main_view.source]):
        wait_for_history(
            platform.lake(), source, 0 if platform.cluster() is None else _TOPIC_TIMEOUT_S
        )
    cutoff = platform.clock.now() if until is None else until
    is_used = bool(services_reading(platform.library(), main_view.name))
    warnings: list[Finding] = []

    def approve(outcome: MaterializeOutcome) -> None:
        warnings[:] = review_outcome(platform, main_view, outcome, cutoff)
        stop_on_errors(warnings, f"the online values of {main_view.name} were not changed")

    def load(view: FeatureView) -> MaterializeResult:
        return load_view(
            platform,
            view,
            until,
            on_progress,
            full=full,
            may_empty=force or not is_used,
            approve=approve if view is main_view else None,
        )

    with view_lock(platform.home, main_view.name, on_progress):
        result, *older_results = _materialize_definitions(views, load)
    if "@" not in ref:
        record_skipped(platform.home, ref, [*map(view_id, views)])
    refresh_indexes(platform, views, on_progress, full=full)
    if any(unknown_placed_views(platform)):  # without names: they may belong to another project
        warnings.append(
            Finding(
                "unknown-name",
                "online.placement lists a view that does not exist",
                "Run: tondo doctor",
                subject="online.placement",
            )
        )
    if entry_point.is_background:  # erasure does not clean the logs of jobs
        warnings[:] = map(without_tracebacks, warnings)
        older_results = [
            set_findings(each, map(without_tracebacks, read_findings(each)))
            for each in older_results
        ]
    if older_results:
        result["kept"] = list(older_results)
    return set_findings(result, warnings)


def load_view(
    platform: Platform,
    view: FeatureView,
    until: int | None,
    on_progress: ProgressCallback,
    *,
    full: bool = False,
    may_empty: bool = False,
    approve: ApproveCallback | None = None,
) -> MaterializeResult:
    """Materializes one definition of a view, and its copy for each grid that it is read on."""
    cut = _caught_up_cut(platform, view) if until is None else until
    may_empty = may_empty or until is not None or view.source.keep is not None
    result = materialize(
        platform, view, cut, on_progress, full=full, may_empty=may_empty, approve=approve
    )
    record_version(platform.home, view, result["version"], until)
    with platform.catalog() as catalog, platform.gallery() as gallery:
        grids = grids_in_use(catalog, gallery).get(view.fingerprint, ())
    for grid in grids:
        load_grid_copy(platform, view, grid, until, on_progress, full=full, may_empty=True)
    if "updatedKeys" not in result:
        forget_event_times(platform.home, locate_views(platform.lake(), [view])[0].source)
    publish_view(platform, view)
    return result


def load_grid_copy(
    platform: Platform,
    view: FeatureView,
    grid: Grid,
    until: int | None,
    on_progress: ProgressCallback,
    *,
    full: bool = False,
    may_empty: bool = False,
) -> None:
    """Materializes a view as of the latest time of a grid."""
    cut = grid.floor(platform.clock.now() if until is None else until)
    cut = min(cut, _caught_up_cut(platform, view))
    materialize(
        platform,
        view,
        cut,
        on_progress,
        full=full,
        may_empty=may_empty,
        online_id=view_id(view, grid),
    )


def needs_grid_copy(platform: Platform, view: FeatureView, grid: Grid, until: int | None) -> bool:
    """Whether a view's copy lacks a step of a grid, or rows that were loaded after it."""
    copies, lake = platform.online().versions(view_id(view, grid)), platform.lake()
    if not copies or copies[0].cut < grid.floor(until or platform.clock.now()):
        return True
    (view,) = locate_views(lake, [view])
    return has_changed_before(lake, view, copies[0].snapshot, copies[0].cut)


def view_lock(home: Home, name: str, on_progress: ProgressCallback) -> AbstractContextManager[int]:
    """Makes commands, schedules and repairs of a view wait for each other, instead of failing."""
    folder = home.run / "repair"
    folder.mkdir(parents=True, exist_ok=True)
    if is_locked(folder / name):
        on_progress(f"waiting for another materialization of {name}", 0, 0)
    return file_lock(folder / name)


def _caught_up_cut(platform: Platform, view: FeatureView) -> int:
    """Returns now, or the time since which a derived table has lacked rows of its inputs.

    Online values age from their cut, so loading such a table again does not make them fresher.
    """
    derived = [each for each in with_joined_sources([view.source]) if each.derived is not None]
    if not derived or view.source.stream is not None:
        return platform.clock.now()
    for source in {s.name: s for each in derived for s in upstream_sources(each)}.values():
        if source.stream is not None:
            land_stream(platform, platform.library().source(source.name))
    lake, now = platform.lake(), platform.clock.now()
    times = ((each, caught_up_at(lake, each, now)) for each in derived)
    cut = min(
        (max(time, newest_row(lake, each, now) + 1) for each, time in times if time < now),
        default=now,
    )
    return min(
        now, max([cut, *(each.cut for each in platform.online().versions(view_id(view))[:1])])
    )


def _materialize_definitions(
    views: Sequence[FeatureView], load: Callable[[FeatureView], MaterializeResult]
) -> list[MaterializeResult]:
    """Loads each definition of a view. One that fails is reported after the others are done."""
    results, errors = [], list[TondoError]()
    for view in views:
        try:
            results.append(load(view))
        except FunctionUnavailable as error:
            errors.append(FunctionUnavailable(f"view {view_id(view)}: {error.what}", error.hint))
        except (Conflict, NotFound, FindingError) as error:
            errors.append(error)
    if errors:
        raise errors[0]
    return results


def _resolve_views(platform: Platform, ref: str) -> list[FeatureView]:
    name, _, fingerprint = ref.partition("@")
    library, definitions = platform.library(), platform.active_definitions(around=name)
    current_views = [view for view in definitions.library.views() if view.name == name]
    older_views = [view for view in definitions.retained_views() if view.name == name]
    if not fingerprint:
        return [*current_views, *older_views] or [library.view(name)]
    if views := [
        view for view in (*current_views, *older_views) if view.fingerprint == fingerprint
    ]:
        return views
    library.meaning(name, fingerprint)
    raise BadInput(
        f"{ref} is not used by any model or service",
        "Promote a model version that was trained on this view, or pin the view in a service.",
    )
