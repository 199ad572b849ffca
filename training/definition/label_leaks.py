"""Finds the features that can see a label column before it is known. Reads no data."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING

from tondo.features.definitions.join_checks import joined_column
from tondo.features.definitions.plan import ServicePlan
from tondo.features.definitions.request_events import own_columns
from tondo.features.definitions.sources import Source
from tondo.features.definitions.views import FeatureView, joined_views, with_features
from tondo.features.findings import Finding
from tondo.features.language.aggregations import Aggregation
from tondo.features.lineage.columns import TableColumn, dependencies, sole_origins, time_origins

if TYPE_CHECKING:
    from tondo.training.spine_definition import Spine


def label_leaks(
    spine: Spine, source: Source | None, plan: ServicePlan, delay: int | None
) -> Iterator[Finding]:
    """Yields a warning for each feature that reads a label too early.

    ``source`` is that of the rows, and ``delay`` how long (µs) their labels take, if that is known.
    """
    # In an expression of several columns, such as refund / amount, some are known from the start.
    inputs = [{*label.names()} - {spine.time} for label in spine.column_labels().values()]
    columns = {spine.label_known_at}.union(*(each for each in inputs if len(each) == 1))
    columns -= {"", spine.time}
    yield from _request_leaks(plan, columns)
    if not (spine.label_delay or spine.label_known_at):
        return
    times = {TableColumn(spine.place, spine.time.lower()): (0, 0)}
    labels = {TableColumn(spine.place, name.lower()): name for name in columns}
    if source is not None:
        times = time_origins(source, spine.time)
        labels = {
            each: name
            for name in columns
            for each in sole_origins(source, name)
            if each not in times
        }
    lead = spine.horizon.min_lead if spine.horizon else 0
    for view_plan in plan.views:
        for name, aggregation in view_plan.aggregations.items():
            ages = _earliest_ages(view_plan.view, aggregation, times, plan.delay)
            limit = (delay or spine.delay or 1) - plan.lag - lead
            for column in sorted(
                {labels[each] for each, age in ages if each in labels and age < limit}
            ):
                yield Finding(
                    "label-leak",
                    f"{view_plan.view.name}:{name} reads {column} before the spine says that it "
                    "is known, so the metrics may be too good",
                    "Read it from a source whose available_at= is the time at which it becomes "
                    "known, or end the window that much earlier with ending=.",
                    subject=f"{view_plan.view.name}:{name}",
                )


def _request_leaks(plan: ServicePlan, columns: set[str]) -> Iterator[Finding]:
    for view in plan.views:
        for name, aggregation in view.request_aggregations.items():
            for column in sorted(
                columns.intersection(own_columns(aggregation), view.request_columns)
            ):
                yield Finding(
                    "label-leak",
                    f"{view.view.name}:{name} includes the {column} of its own row, which is the "
                    "label, so the metrics are too good and requests would have to send it",
                    "Remove including_request() from this feature.",
                    subject=f"{view.view.name}:{name}",
                )


def _earliest_ages(
    view: FeatureView,
    aggregation: Aggregation,
    times: Mapping[TableColumn, tuple[int, int]],
    delay: int = 0,
) -> Iterator[tuple[TableColumn, int]]:
    """Yields the columns that an aggregation reads, and how soon after their row's time (µs).

    Nothing is known about a source whose times do not come from the rows' own.
    """
    source, columns = view.source, {*aggregation.columns(), *view.key_inputs}
    ending = int(aggregation.ending or 0)
    for join in joined_views(source):
        names = [n for n in join.view.features if joined_column(join.role, n) in columns]
        for each in with_features(join.view, names).aggregations.values() if names else ():
            yield from (
                (column, age + max(ending, delay))
                for column, age in _earliest_ages(join.view, each, times)
            )
    happened, known = (
        time_origins(source, source.event_time),
        time_origins(source, source.available_at),
    )
    for time in times.keys() & known.keys():
        counts_from = max(known[time][0] + delay, happened.get(time, known[time])[0] + ending)
        age = counts_from - times[time][0]
        for column, distance in dependencies(source, columns - source.joined.keys()).items():
            if column.table == time.table:
                yield column, age + distance
