"""Chooses the rows, features and split for a label that is computed from events."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

import pyarrow as pa

from tondo.app.errors import BadInput
from tondo.app.starter.service.draft.assumptions import column_assumptions
from tondo.app.starter.service.draft.choices import (
    DraftChoices,
    drop_suspected_leaks,
    with_preprocessing_steps,
)
from tondo.app.starter.service.draft.column_names import find_column
from tondo.app.starter.service.draft.effects import require_kept_columns_used, require_links_used
from tondo.app.starter.service.draft.events.columns import EventColumns, select_event_columns
from tondo.app.starter.service.draft.events.final_states import screen_final_states
from tondo.app.starter.service.draft.events.joins import TRAINING_ROWS, find_entity_paths
from tondo.app.starter.service.draft.events.label import EventLabel, resolve_label
from tondo.app.starter.service.draft.events.options import EventOptions
from tondo.app.starter.service.draft.events.roles import choose_entity_key
from tondo.app.starter.service.draft.events.sample import LabeledSample, sample_rows
from tondo.app.starter.service.draft.guidance import InitOptions
from tondo.app.starter.service.draft.leaks import LeakageSample
from tondo.app.starter.service.draft.links import find_links, unify_key_types
from tondo.app.starter.service.draft.measures import count_groups, is_unique, key_codes, take_rows
from tondo.app.starter.service.draft.mixed_rows import mixed_row_notes
from tondo.app.starter.service.draft.omissions import explain_omissions
from tondo.app.starter.service.draft.preparing import JoinKeys, aggregate_by_key, unused_name
from tondo.app.starter.service.draft.related import LinkedViews
from tondo.app.starter.service.draft.routes import JoinPaths, linked_event_time
from tondo.app.starter.service.draft.row_counts import join_notes
from tondo.app.starter.service.draft.screening import Screening
from tondo.app.starter.service.draft.tables import DraftColumn, Table
from tondo.app.starter.service.draft.tenants import TenantDetector
from tondo.app.starter.service.draft.time_option import TimeChoice
from tondo.app.starter.service.draft.unnamed_keys import find_unlinked_keys
from tondo.app.starter.service.draft.unused import explain_unused_tables, link_notes
from tondo.app.starter.service.draft.views import HistoryView, LookupView
from tondo.features.durations import DAY, HOUR, MINUTE

_WINDOWS = (10 * MINUTE, HOUR, 6 * HOUR, DAY, 7 * DAY, 30 * DAY, 90 * DAY, 365 * DAY)
_MAX_TIED_FRACTION = 0.1
"""If more rows than this repeat an entity and a time, they are the lines of larger events."""


@dataclass(frozen=True, slots=True)
class EventChoices:
    """The choices for a project whose label is computed from events.

    In ``draft``, the main table is the spine's, the outcome is the sample's, and the first history
    is that of the label's events.
    """

    draft: DraftChoices
    label: EventLabel
    columns: EventColumns
    sample: LabeledSample


def choose_event_features(
    tables: Sequence[Table],
    name: str,
    options: EventOptions,
    time_choice: TimeChoice,
    guidance: InitOptions,
) -> EventChoices:
    """Makes all choices for the events in the table ``name``.

    Raises BadInput if the data is ambiguous, or if no model can be trained on it.
    """
    events, target = next(table for table in tables if table.name == name), (name, "")
    _require_event_time(events, time_choice)
    key = choose_entity_key(events, guidance)
    links = find_links(tables, target, guidance)
    # --key customer,product names a pair, and says nothing about how products are numbered.
    tenants = TenantDetector(tables, links, target, replace(guidance, key=() if key[1:] else key))
    key = tuple(dict.fromkeys(part for column in key for part in links.full_key(name, column)))
    _require_recurring_key(events, key)
    key_notes = find_unlinked_keys(tables, links, target, guidance)
    ids = [*((name, column) for column in key), *guidance.ids, *key_notes]
    ids += [(t, column) for t, each in links.tenants for column in links.full_key(t, each)]
    tables, type_changes = unify_key_types(tables, links, ids, target)
    events = next(table for table in tables if table.name == name)
    routes = find_entity_paths(tables, events, key, links, {*links.columns(), *ids}, guidance)
    for table, change in type_changes.items():
        routes.changes.setdefault(table, []).insert(0, change)

    events, time = routes.tables[name], time_choice.column
    if options.factors:
        events = _summed_table(tables, options, events, key, routes)
        time = time if events.name == name else linked_event_time(events)
    label = resolve_label(options, events, key, time)
    sample = sample_rows(label)
    rows = routes.tables[TRAINING_ROWS] = _sample_table(label, sample)
    screening = Screening(name, LeakageSample(sample.outcome), guidance, routes.origins)
    columns, totals = select_event_columns(label, sample, routes, screening)
    del routes.joins[events.name]
    linked_views = LinkedViews(rows, replace(time_choice, column=time), routes, screening, totals)
    for view in linked_views.facts:
        screen_final_states(label, view, screening)
    facts = [
        drop_suspected_leaks(view, screening)
        for view in linked_views.resolve_lookup_sources(linked_views.facts)
    ]
    histories = [
        HistoryView(key, key, events, time, _choose_windows(label), columns.names),
        *(drop_suspected_leaks(view, screening) for view in linked_views.histories),
    ]
    views: list[HistoryView | LookupView] = [*histories, *facts]
    spine, inputs = _choose_spine(label, columns, routes)

    unused_reasons = explain_unused_tables(tables, name, links, routes)
    require_links_used(guidance, routes, unused_reasons)
    require_kept_columns_used(guidance, [], views, screening, unused_reasons)
    used_tables = [table for table in tables if table.name not in unused_reasons]
    label_columns = [(events.name, n) for n in (label.basket, *(c.column for c in label.filters))]
    explain_omissions(used_tables, label_columns, views, routes, screening)
    draft = DraftChoices(
        spine,
        sample.outcome,
        time,
        inputs,
        by=(),
        ahead=0,
        histories=histories,
        facts=facts,
        left_out=screening.left_out,
        unused=unused_reasons,
        notes=[
            *join_notes(tables, routes, links, unused_reasons),
            *dict.fromkeys(mixed_row_notes(tables, routes, unused_reasons, facts)),
            *tenants.notes,
            *key_notes.values(),
            *screening.notes,
            *link_notes(name, links),
        ],
        assumptions=[
            *_label_assumptions(label),
            *column_assumptions(rows, [], views, linked_views, screening),
            *tenants.assumption_notes([] if key[1:] else [(name, key[0])]),
        ],
    )
    return EventChoices(with_preprocessing_steps(draft, routes.changes), label, columns, sample)


def _require_event_time(events: Table, time_choice: TimeChoice) -> None:
    if time_choice.column:
        return
    hint = "Add a column with the time of each event."
    if events.name in time_choice.timeless:
        hint = "Remove --time none."
    elif events.unread_times:
        raise BadInput(events.unread_times[0].problem, events.unread_times[0].hint(""))
    elif names := [name for name, dtype in events.schema().items() if dtype == "time"]:
        hint = f"Add --time {' or --time '.join(names)}."
    raise BadInput(f"{events.name} has no event time, which --next requires", hint)


def _require_recurring_key(events: Table, key: Sequence[str]) -> None:
    if is_unique(events, key):
        raise BadInput(
            f"each {' and '.join(key)} has only one row in {events.name}, so none has later events",
            "Set --key to an id that several events share, such as a customer's.",
        )


def _summed_table(
    tables: Sequence[Table],
    options: EventOptions,
    events: Table,
    key: tuple[str, ...],
    routes: JoinPaths,
) -> Table:
    """Returns the table with the summed column. Order lines have their order's key and time."""
    table = routes.tables[find_column(tables, options.factors[0], "--predict")[0].name]
    if table is events or routes.merged.get(table.name) == events.name:
        return events
    if JoinKeys(key, key) not in routes.joins.get(table.name, ()) or not linked_event_time(table):
        raise BadInput(
            f"cannot sum {options.factors[0]}: {table.name} has no events by {' and '.join(key)}",
            f"Add the columns {', '.join(key)} and a time to {table.name}, or sum another column.",
        )
    return table


def _sample_table(label: EventLabel, sample: LabeledSample) -> Table:
    events = label.table
    times = pa.array(sample.times, events.columns[label.time].values.type)
    columns = [
        *(take_rows(events.columns[name], sample.events) for name in label.key),
        DraftColumn(label.time, "time", times),
        sample.outcome.column,
    ]
    return Table(TRAINING_ROWS, events.path, {c.name: c for c in columns}, {}, events.format)


def _choose_windows(label: EventLabel) -> list[int]:
    """Returns up to four feature windows around the horizon, shortest first.

    A window that is long for the history is still filling up during most of the training period.
    """
    horizon, (start, end) = label.options.horizon, label.history
    if unit := label.months(1) * 31 * DAY:
        return [count * unit for count in (1, 3, 6)]
    shortest = max(horizon // 10, DAY if label.period or horizon >= 7 * DAY else 0)
    windows = [window for window in _WINDOWS if shortest <= window <= (end - start) // 4]
    if not any(horizon / 1.5 < window < horizon * 1.5 for window in windows):
        windows.append(horizon)
    return sorted(windows)[:4]


def _choose_spine(
    label: EventLabel, columns: EventColumns, routes: JoinPaths
) -> tuple[Table, list[str]]:
    """Returns the table that the rows come from, and the columns that requests supply."""
    events, moment = label.table, [*label.key, label.time]
    if label.options.step:
        return events, []
    codes = key_codes(events, moment)
    if not label.basket and count_groups(codes) >= (1 - _MAX_TIED_FRACTION) * (codes >= 0).sum():
        return events, columns.names
    if label.basket and _has_spread_lines(label):
        raise BadInput(
            f"rows of {events.name} with the same {label.basket} have different times, so an event "
            "would be part of its own label",
            "Remove --every event, or give all lines of an event the same time.",
        )
    # With a row for each line, large baskets would dominate the training and the score.
    summary = aggregate_by_key(events, moment, [*columns.amount, *columns.categories])
    summary = replace(
        summary,
        name=unused_name(summary.name, routes.tables),
        local_zone=events.local_zone or events.format.zone or "",
    )
    if not events.is_complete:
        raise BadInput(
            f"table {events.name} is too large for init to combine its lines into events",
            "Remove --every event, or export one row per event.",
        )
    routes.changes[summary.name] = [
        f"aggregates the rows of {events.name} by {' and '.join(moment)}"
    ]
    return summary, [n for n in summary.columns if n not in moment and not n.endswith("_mean")]


def _has_spread_lines(label: EventLabel) -> bool:
    baskets, moments = (
        count_groups(key_codes(label.table, [*label.key, label.basket, *time]))
        for time in ([], [label.time])
    )
    return moments > 1.005 * baskets


def _label_assumptions(label: EventLabel) -> Iterator[str]:
    yield (
        f"{label.table.name} has all events of its period, including those of entities that have "
        "since left. If not, the labels are wrong: export the missing rows."
    )
    if not label.options.step:
        yield (
            "Predictions are requested at the time of an event, before it is stored. To predict "
            "at other times, run init without --every event."
        )
