"""Chooses the rows, features and split for a label that is computed from events."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

import pyarrow as pa

from tondo.features.durations import DAY
from tondo.features.errors import BadInput
from tondo.features.language.expressions import Expr
from tondo.training.drafting.draft import Draft
from tondo.training.drafting.events.columns import (
    EventColumns,
    screen_final_states,
    select_event_columns,
)
from tondo.training.drafting.events.features import EventFeatures
from tondo.training.drafting.events.findings import event_findings
from tondo.training.drafting.events.joins import TRAINING_ROWS, find_entity_paths
from tondo.training.drafting.events.label import EventLabel, resolve_label
from tondo.training.drafting.events.roles import choose_entity_key
from tondo.training.drafting.events.sample import LabeledSample, sample_rows
from tondo.training.drafting.explanations import explain_draft
from tondo.training.drafting.features.calendar import calendar_features, request_features
from tondo.training.drafting.features.linked import history_view, lookup_view
from tondo.training.drafting.features.views import Features
from tondo.training.drafting.link.paths import JoinPaths
from tondo.training.drafting.link.stage import link_tables
from tondo.training.drafting.options.arguments import InitOptions
from tondo.training.drafting.options.column_names import find_column
from tondo.training.drafting.options.event_labels import EventOptions
from tondo.training.drafting.prepare.event_time import TimeChoice
from tondo.training.drafting.prepare.stage import PreparedTables
from tondo.training.drafting.profile.event_times import linked_event_time
from tondo.training.drafting.profile.measures import (
    count_groups,
    count_keys,
    is_unique,
    key_codes,
    take_rows,
)
from tondo.training.drafting.profile.periods import format_duration_words
from tondo.training.drafting.screen.evidence import LeakageSample
from tondo.training.drafting.screen.linked_tables import screen_linked_tables
from tondo.training.drafting.screen.screening import Screening
from tondo.training.drafting.screen.stage import screening_result
from tondo.training.drafting.split.stage import Split
from tondo.training.drafting.steps.running import JoinKeys, aggregate_by_key, unused_name
from tondo.training.drafting.tables import DraftColumn, Table
from tondo.training.drafting.target.main_table import MainTable

_MAX_TIED_FRACTION = 0.1
"""If more rows than this repeat an entity and a time, they are the lines of larger events."""


@dataclass(frozen=True, slots=True)
class EventDraft:
    """A draft whose outcome is the sample's, and whose first view is that of the label's events."""

    draft: Draft
    label: EventLabel
    sample: LabeledSample
    features: EventFeatures


def draft_events(
    prepared: PreparedTables, request: EventOptions, options: InitOptions
) -> EventDraft:
    """Runs the stages from linking to features.

    Raises BadInput if the data is ambiguous, or if no model can be trained on it.
    """
    events = next(table for table in prepared.tables if table.name == options.main)
    _require_event_time(events, prepared.time)
    entity_options = replace(options, key=choose_entity_key(events, options))
    tables, links, findings = link_tables(prepared.tables, entity_options)
    events = next(table for table in tables if table.name == options.main)
    key = links.whole_key(events.name, entity_options.key)
    _require_recurring_key(events, key)
    paths = find_entity_paths(tables, events, key, links)
    events, time = paths.tables[options.main], prepared.time.column
    if request.factors:
        events = _summed_table(tables, request, events, key, paths)
        time = time if events.name == options.main else linked_event_time(events)
    label = resolve_label(request, events, key, time)
    sample = sample_rows(label)
    rows = MainTable(_sample_table(label, sample), sample.outcome, time, {})
    screening = Screening(LeakageSample(sample.outcome), options)
    columns, totals = select_event_columns(label, rows, sample.events, paths, screening)
    others = replace(
        paths, joins={name: joins for name, joins in paths.joins.items() if name != events.name}
    )
    lookups, histories, unusable = screen_linked_tables(
        rows, others, prepared.time, totals, screening
    )
    for lookup in (lookup for lookup in lookups if not lookup.time):
        screen_final_states(label, lookup.join, lookup.table, lookup.values, screening)
    screened = screening_result(screening, [], lookups, histories, unusable)
    spine, names = _choose_spine(label, columns, paths)
    features = EventFeatures(label, columns)
    views = [
        features.view(),
        *(history_view(each, rows) for each in screened.histories),
        *map(lookup_view, screened.lookups),
    ]
    request_entries = [*request_features(spine, time, spine.select(names), _calendar(label))]
    held_out = format_duration_words(sample.held_out)
    draft = Draft(
        name=label.name,
        description=label.description,
        outcome=sample.outcome,
        time=time,
        split=Split(
            spine, f"by time; {held_out} each for validation and testing, moving with new events"
        ),
        features=Features(spine.select(names), request_entries, views, shared=features.shared),
        findings=[*findings, *event_findings(label, sample)],
        assumptions=[*_label_assumptions(label)],
    )
    used = [
        events.columns[n].origin for n in (label.basket, *(c.column for c in label.filters)) if n
    ]
    return EventDraft(
        explain_draft(draft, screened, paths, replace(options, key=()), used),
        label,
        sample,
        features,
    )


def _calendar(label: EventLabel) -> dict[str, Expr]:
    # A part that is the same in all rows teaches nothing, and months would only mark periods.
    step, cycles = label.options.step, {"weekday": 7 * DAY, "hour": DAY}
    calendar = calendar_features(label.table, label.time)
    return {p: calendar[p] for p in cycles if p in calendar and (not step or step % cycles[p])}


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
    paths: JoinPaths,
) -> Table:
    """Returns the table with the summed column. Order lines have their order's key and time."""
    table = paths.tables[find_column(tables, options.factors[0], "--predict")[0].name]
    if table is events or paths.merged.get(table.name) == events.name:
        return events
    if JoinKeys(key, key) not in paths.joins.get(table.name, ()) or not linked_event_time(table):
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
    return Table(TRAINING_ROWS, events.path, {c.name: c for c in columns}, format=events.format)


def _choose_spine(
    label: EventLabel, columns: EventColumns, paths: JoinPaths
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
    summary = aggregate_by_key(
        events, moment, events.select([*columns.amount, *columns.categories])
    )
    summary = replace(
        summary,
        name=unused_name(summary.name, paths.tables),
        local_zone=events.local_zone or events.format.zone or "",
    )
    if not events.is_complete:
        raise BadInput(
            f"table {events.name} is too large for init to combine its lines into events",
            "Remove --every event, or export one row per event.",
        )

    return summary, [n for n in summary.columns if n not in moment and not n.endswith("_mean")]


def _has_spread_lines(label: EventLabel) -> bool:
    baskets, moments = (
        count_keys(label.table, [*label.key, label.basket, *time]) for time in ([], [label.time])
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
