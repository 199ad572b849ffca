"""Chooses the inputs, entity histories and linked tables used to predict a column."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import TypeVar

import numpy as np

from tondo.app.errors import BadInput
from tondo.app.starter.service.draft.assumptions import column_assumptions, label_assumption
from tondo.app.starter.service.draft.calendar_steps import (
    align_windows_to_calendar,
    calendar_aligned_lag,
    step_lengths,
)
from tondo.app.starter.service.draft.effects import (
    require_kept_columns_used,
    require_key_used,
    require_links_used,
)
from tondo.app.starter.service.draft.forecast_notes import forecast_notes, lagged_table_notes
from tondo.app.starter.service.draft.guidance import ColumnName, InitOptions
from tondo.app.starter.service.draft.horizons import (
    SplitStrategy,
    choose_split_strategy,
    horizon_from_name,
)
from tondo.app.starter.service.draft.ids import as_key, is_category, looks_like_id
from tondo.app.starter.service.draft.inputs import (
    drop_joint_leaks,
    drop_lifetime_totals,
    usable_columns,
)
from tondo.app.starter.service.draft.key_names import is_id_name, is_person_name
from tondo.app.starter.service.draft.key_warnings import linked_entity_notes, reused_id_notes
from tondo.app.starter.service.draft.leaks import LeakageSample
from tondo.app.starter.service.draft.lifetime_totals import LifetimeTotalDetector
from tondo.app.starter.service.draft.links import find_links, unify_key_types
from tondo.app.starter.service.draft.measures import (
    count_groups,
    is_numeric,
    is_unique,
    key_codes,
    to_floats,
)
from tondo.app.starter.service.draft.memorizing import find_memorized_groups
from tondo.app.starter.service.draft.mixed_rows import mixed_row_notes
from tondo.app.starter.service.draft.omissions import explain_omissions
from tondo.app.starter.service.draft.outcomes import Outcome, infer_outcome
from tondo.app.starter.service.draft.preparing import category_values, unused_name, with_row_number
from tondo.app.starter.service.draft.related import LinkedViews
from tondo.app.starter.service.draft.routes import JoinPaths, find_join_paths
from tondo.app.starter.service.draft.row_counts import join_notes
from tondo.app.starter.service.draft.running_outcomes import drop_running_label_aggregates
from tondo.app.starter.service.draft.screening import Screening
from tondo.app.starter.service.draft.series import infer_series_key
from tondo.app.starter.service.draft.series_gaps import missing_period_notes
from tondo.app.starter.service.draft.split_notes import (
    group_split_notes,
    memorization_note,
    random_split_note,
)
from tondo.app.starter.service.draft.splitting import (
    RowGrouping,
    are_chance_duplicates,
    find_identifying_columns,
    find_subject,
)
from tondo.app.starter.service.draft.steps import AddTime
from tondo.app.starter.service.draft.tables import SERIES_COLUMN, Table
from tondo.app.starter.service.draft.tenants import TenantDetector
from tondo.app.starter.service.draft.time_option import TimeChoice
from tondo.app.starter.service.draft.time_parts import is_calendar_part
from tondo.app.starter.service.draft.unnamed_keys import (
    find_unlinked_keys,
    possible_code_notes,
    quantity_notes,
)
from tondo.app.starter.service.draft.unused import explain_unused_tables, link_notes
from tondo.app.starter.service.draft.views import HistoryView, LookupView, default_window

_View = TypeVar("_View", HistoryView, LookupView)
_MAX_NUMERIC_COLUMNS, _MAX_HISTORIES = 3, 3
_MIN_DISTINCT_VALUES = 20
_MAX_INPUT_ID_CARDINALITY = 100
_MIN_EVENTS = 2
"""The minimum average number of events per entity for a history to be useful."""


@dataclass(frozen=True, slots=True)
class DraftChoices:
    """The label, features and split chosen for a drafted project.

    Attributes:
        time: The event time column, or "" if the table has none.
        inputs: The columns that prediction requests must supply.
        by: The columns that group rows in a random split. Empty for a time-based split.
        ahead: The forecast horizon (µs).
        left_out: The reason for each excluded column.
        categories: The inputs that are integer ids, which the model treats as strings.
        unused: The reason for each excluded table.
        prepared: The preprocessing applied to each table.
        gap: The gap between the periods of a time-based split (µs).
        reads_label: Whether earlier labels are features, and so are known at their event time.
        assumptions: Assumptions behind the score that the data cannot verify.
    """

    main: Table
    outcome: Outcome
    time: str
    inputs: Sequence[str]
    by: Sequence[str]
    ahead: int
    histories: Sequence[HistoryView] = ()
    facts: Sequence[LookupView] = ()
    left_out: Mapping[str, str] = field(default_factory=dict)
    categories: Sequence[str] = ()
    unused: Mapping[str, str] = field(default_factory=dict)
    prepared: Mapping[str, Sequence[str]] = field(default_factory=dict)
    notes: Sequence[str] = ()
    gap: int = 0
    reads_label: bool = False
    assumptions: Sequence[str] = ()

    @property
    def views(self) -> list[HistoryView | LookupView]:
        """All history and fact views."""
        return [*self.histories, *self.facts]

    def sources(self) -> dict[str, tuple[Table, str]]:
        """Returns the project's tables by name, each with its event time column or ""."""
        sources = {self.main.name: (self.main, self.time)}
        for view in self.views:
            table, time = sources.get(view.table.name, (view.table, ""))
            if not time or len(view.table.columns) > len(table.columns):
                sources[view.table.name] = view.table, view.time
        return sources


def choose_features_and_split(
    tables: Sequence[Table],
    label_column: ColumnName,
    horizon: int,
    time_choice: TimeChoice,
    guidance: InitOptions,
) -> DraftChoices:
    """Chooses the features and the split from the data and the user's options.

    Raises BadInput if the data is ambiguous. The hint names the option that resolves it.
    """
    name, label = label_column
    links = find_links(tables, label_column, guidance)
    # In a forecast, --key store,item names a series, and says nothing about how items are numbered.
    tenants = TenantDetector(
        tables, links, label_column, replace(guidance, key=()) if horizon else guidance
    )
    key_notes = find_unlinked_keys(tables, links, label_column, guidance)
    key = [*((name, column) for column in guidance.key), *guidance.ids, *key_notes]
    key += [(t, column) for t, each in links.tenants for column in links.full_key(t, each)]
    tables, type_changes = unify_key_types(tables, links, key, label_column)
    routes = find_join_paths(tables, name, links, {*links.columns(), *key}, guidance.keep)
    for table, change in type_changes.items():
        routes.changes.setdefault(table, []).insert(0, change)
    main_table = routes.tables[name]
    outcome = infer_outcome(main_table.columns[label], guidance.answer)
    time = time_choice.column
    if not time:
        time_choice.require_unambiguous(main_table, is_main=True)
    if horizon and not time:
        raise _missing_time_error(main_table)
    screening = Screening(name, LeakageSample(outcome), guidance, routes.origins)
    for note in (*tenants.notes, *key_notes.values(), *reused_id_notes(tables, links)):
        screening.note(note)
    full_keys = {column: links.full_key(name, column) for column in main_table.columns}
    other_columns = [column for column in main_table.columns if column not in (label, time)]
    ids = {
        column
        for column in other_columns
        if (name, column) in routes.ids or looks_like_id(main_table.columns[column])
        if column in guidance.key or not screening.is_kept(name, column)
    }
    subject: RowGrouping | None = None
    lag = 0
    if horizon:
        series = infer_series_key(main_table, other_columns, time, ids, guidance)
        series = _add_tenant_columns(series, full_keys)
        screening.note(_series_note(main_table, series, time))
        if not series:
            main_table, series = main_table.with_series_key(), (SERIES_COLUMN,)
            routes.changes.setdefault(name, []).append(f"adds the key column {SERIES_COLUMN}")
        ids |= set(series)
        lag = calendar_aligned_lag(step_lengths(main_table, series, time), horizon)
        for note in forecast_notes(main_table, series, time, horizon, lag):
            screening.note(note)
        if outcome.column.dtype != "str":
            for note in missing_period_notes(main_table, series, time, label):
                screening.note(note)
    else:
        candidates = [column for column in other_columns if not screening.is_kept(name, column)]
        subject = find_subject(
            main_table, outcome, candidates, {n: full_keys[n] for n in ids}, guidance.key
        )
        ids |= set(subject.key if subject else ())
    id_keys = {column: links.full_key(name, column) for column in ids}
    columns = usable_columns(
        main_table, other_columns, time, id_keys, screening, has_same_row=not horizon
    )
    totals = LifetimeTotalDetector(main_table, time, outcome, routes)
    if not horizon:
        columns = drop_lifetime_totals(main_table, columns, id_keys, routes, totals, screening)
        columns = drop_running_label_aggregates(main_table, columns, time, id_keys, screening)
    candidate_routes = _mark_possible_ids(routes, main_table, columns, ids)
    linked_views = LinkedViews(main_table, time_choice, candidate_routes, screening, totals)
    facts = linked_views.facts
    if horizon:
        entity_keys = [series]
    else:
        columns, facts = drop_joint_leaks(main_table, time, columns, ids, linked_views, screening)
        facts = [*linked_views.resolve_lookup_sources(facts)]
        entity_keys = _find_entity_keys(main_table, columns, id_keys, subject) if time else []
        explicit_key = _add_tenant_columns(guidance.key, id_keys)
        if (
            time
            and explicit_key
            and explicit_key not in entity_keys
            and not is_unique(main_table, explicit_key)
        ):
            entity_keys.append(explicit_key)
    time_parts = {
        n for step in main_table.steps if isinstance(step, AddTime) for _, n in step.parts
    }
    time_parts |= {n for n in columns if is_calendar_part(n) and not screening.is_kept(name, n)}
    quantities = [
        n for n in columns if n not in ids | time_parts and is_numeric(main_table.columns[n])
    ]
    # Use lagged labels, unless the label's horizon exceeds the forecast horizon.
    reads_label = bool(horizon) and horizon_from_name(main_table, time, label) <= horizon
    classes = {}
    if reads_label and outcome.column.dtype == "str":
        classes[label] = category_values(outcome.column)
    elif reads_label:
        quantities.insert(0, label)
    elif horizon:
        screening.note(
            f"Earlier values of {label} are not used: the label's horizon exceeds --ahead."
        )
    elif entity_keys:
        screening.note(
            f"Earlier values of {label} are not used, because their arrival times are unknown. To "
            "use them, add a table with each label and its arrival time."
        )
    facts = [drop_suspected_leaks(each, screening) for each in facts]
    histories = [
        *(
            replace(each, categories=classes)
            for each in _main_table_histories(main_table, time, entity_keys, quantities)
        ),
        *(drop_suspected_leaks(each, screening) for each in linked_views.histories),
    ]
    histories = [align_windows_to_calendar(history, main_table, time, lag) for history in histories]
    split_key, split_notes = _choose_split(main_table, outcome, time, subject)
    if (
        split_key
        and not subject
        and main_table.is_complete
        and are_chance_duplicates(main_table, split_key)
    ):
        split_key = [unused_name("row_number", main_table.columns)]
        main_table = with_row_number(main_table, split_key[0])
        routes.changes.setdefault(name, []).append(
            f"adds the column {split_key[0]} for splitting rows"
        )
        split_notes = [random_split_note(main_table, split_key)]
    if (
        time
        and split_key
        and not guidance.key
        and _has_one_timestamp_per_group(main_table, split_key, time)
    ):
        split_key, split_notes = [], []  # a split by time keeps such rows together too
    views: list[HistoryView | LookupView] = [*histories, *facts]
    keys = {column for view in views for column in view.columns}
    # Facts stand in for an id with many values, but may say little about a channel or a country.
    lookup_columns = {
        n
        for view in facts
        for n in view.columns
        if main_table.columns[n].distinct_count > _MAX_INPUT_ID_CARDINALITY
    }
    lookup_columns |= {
        column for column, full_key in full_keys.items() if full_key[1:]
    }  # ambiguous alone
    if horizon:  # only columns passed to --keep are known at forecast time
        inputs = [n for n in columns if screening.is_kept(name, n) and n not in ids]
        _note_forecast_exclusions(
            main_table, [n for n in columns if n not in inputs], ids, histories, screening
        )
        for note in lagged_table_notes(main_table, views, screening, guidance):
            screening.note(note)
    else:
        inputs = [*_inputs(main_table, columns, ids, split_key, keys, lookup_columns, screening)]
    if not (horizon or guidance.key):
        candidates = [n for n in candidates if n not in screening.suspects]
        if memorized_groups := find_memorized_groups(
            main_table, outcome, inputs, candidates, by=split_key, time=time
        ):
            # Names have already decided about subjects, and about ids that a model may learn.
            is_decided = (subject and split_key == subject.key) or (
                split_key and ids.issuperset(memorized_groups.key)
            )
            is_held_out = memorized_groups.is_subject and not is_decided
            if is_held_out:
                split_key, split_notes = (
                    memorized_groups.key,
                    [*group_split_notes(main_table, memorized_groups.key, "")],
                )
                inputs = _without_group_key(main_table, inputs, split_key, screening)
            split_notes.append(
                memorization_note(main_table, memorized_groups, is_held_out=is_held_out)
            )
    separation = SplitStrategy()
    assumptions = []
    if not split_key:
        inferred_ids = [n for n in columns if (name, n) in candidate_routes.ids and n not in ids]
        subjects = [each for each in entity_keys if each != (SERIES_COLUMN,)]
        keys_to_try = subjects or [(n,) for n in inferred_ids[:_MAX_HISTORIES]]
        separation = choose_split_strategy(
            main_table, time, outcome, keys_to_try, is_forecast=bool(horizon)
        )
        split_notes += separation.notes
        if split_key := separation.by:
            inputs = _without_group_key(main_table, inputs, split_key, screening)
        else:
            assumptions.append(
                label_assumption(label, time, separation.gap, subjects, is_feature=reads_label)
            )
    assumptions += possible_code_notes(views, routes, screening, guidance)
    for note in (*split_notes, *linked_entity_notes(main_table, outcome, facts, split_key)):
        screening.note(note)
    for column in inputs:
        if "<" in main_table.columns[column].dtype:
            screening.note(f"{column} contains lists; the model uses only their length.")
        if (
            column in ids
            and not time
            and main_table.columns[column].distinct_count >= _MIN_DISTINCT_VALUES
        ):
            screening.note(
                f"The model is tested on {column} values that it has seen in training. "
                f"To test it on unseen values, add --key {column}."
            )
    for column in keys:
        screening.left_out.pop(column, None)
    unused_reasons = explain_unused_tables(tables, name, links, routes)
    if not (inputs or keys):
        raise _no_features_error(main_table, time, outcome, screening, unused_reasons)
    require_links_used(guidance, routes, unused_reasons)
    require_key_used(guidance, _add_tenant_columns(guidance.key, full_keys), split_key, views)
    require_kept_columns_used(
        guidance, [(name, column) for column in inputs], views, screening, unused_reasons
    )
    used_columns = [(name, column) for column in (label, time, *inputs, *keys)]
    explain_omissions(
        [t for t in tables if t.name not in unused_reasons], used_columns, views, routes, screening
    )
    numeric_inputs = [(name, column) for column in inputs if column not in ids]
    for note in quantity_notes(numeric_inputs, views, routes, screening, guidance):
        screening.note(note)
    groups = [*(view.columns for view in views), split_key, *((n,) for n in inputs if n in ids)]
    single_keys = [(name, group[0]) for group in groups if len(group) == 1]
    single_keys += [
        (table, join.pairs[0][1])
        for _, table, join in routes.joins_in_use(unused_reasons)
        if len(join.pairs) == 1
    ]
    assumptions += tenants.assumption_notes(single_keys)
    choices = DraftChoices(
        main_table,
        outcome,
        time,
        inputs,
        split_key,
        lag,
        histories,
        facts,
        screening.left_out,
        categories=[n for n in inputs if n in ids and main_table.columns[n].dtype == "int"],
        unused=unused_reasons,
        notes=[
            *join_notes(tables, routes, links, unused_reasons),
            *dict.fromkeys(mixed_row_notes(tables, routes, unused_reasons, facts)),
            *screening.notes,
            *link_notes(name, links),
        ],
        gap=separation.gap,
        reads_label=reads_label,
        assumptions=[
            *column_assumptions(main_table, inputs, views, linked_views, screening),
            *assumptions,
        ],
    )
    return with_preprocessing_steps(choices, routes.changes)


def drop_suspected_leaks(view: _View, screening: Screening) -> _View:
    """Removes suspected leaks from a view, even those detected through another link."""

    def drop_suspects(names: Iterable[str]) -> list[str]:
        return [n for n in names if screening.label(view.table.name, n) not in screening.suspects]

    if isinstance(view, LookupView):
        return replace(view, features=drop_suspects(view.features))
    categories = {name: view.categories[name] for name in drop_suspects(view.categories)}
    return replace(view, numbers=drop_suspects(view.numbers), categories=categories)


def _mark_possible_ids(
    routes: JoinPaths, main_table: Table, columns: Sequence[str], ids: Collection[str]
) -> JoinPaths:
    """Marks likely entity columns as ids if none was recognized by name.

    A running total in a linked table only shows as a leak when rows are grouped by its entity.
    """
    repeating_columns = [
        column.name
        for column in (as_key(main_table.columns[name]) for name in columns)
        if column.has_key_type
        and _MIN_DISTINCT_VALUES <= column.distinct_count <= column.non_null_count / _MIN_EVENTS
        if not is_calendar_part(column.name)
    ]
    if any(name in ids for name in repeating_columns):
        return routes
    return replace(routes, ids=routes.ids | {(main_table.name, name) for name in repeating_columns})


def _series_note(main_table: Table, series: Sequence[str], time: str) -> str:
    if not series:
        return f"{main_table.name} is a single series."
    count = count_groups(key_codes(main_table, series))
    duplicates_clause = (
        "" if is_unique(main_table, [*series, time]) else f", some with multiple rows per {time}"
    )
    return (
        f"{main_table.name} has {count:,} series, one for each "
        f"{' and '.join(series)}{duplicates_clause}. Use --key to choose other columns."
    )


def _note_forecast_exclusions(
    main_table: Table,
    names: Sequence[str],
    ids: Collection[str],
    histories: Sequence[HistoryView],
    screening: Screening,
) -> None:
    """Records why each column's current value is excluded from a forecast."""
    lagged_columns = {
        name
        for history in histories
        if history.table.name == main_table.name
        for name in history.numbers
    }
    for name in names:
        reason = "it may not be known that far ahead"
        if is_calendar_part(name):
            reason = "it seems to be part of the event time"
        elif name in lagged_columns:
            reason += ", so only its past values are used"
        elif len(lagged_columns) >= _MAX_NUMERIC_COLUMNS and is_numeric(main_table.columns[name]):
            reason += (
                f", and init creates lag features for at most {_MAX_NUMERIC_COLUMNS} columns; add "
                "more in definitions.py"
            )
        hint = f". If it is known in advance, add --keep {name}"
        screening.exclude(main_table.name, name, "it is an id" if name in ids else reason + hint)


def _add_tenant_columns(
    key: Sequence[str], full_keys: Mapping[str, tuple[str, ...]]
) -> tuple[str, ...]:
    return tuple(dict.fromkeys(part for name in key for part in full_keys.get(name, (name,))))


def _find_entity_keys(
    main_table: Table,
    columns: Sequence[str],
    ids: Mapping[str, tuple[str, ...]],
    subject: RowGrouping | None,
) -> list[tuple[str, ...]]:
    """Returns the keys of entities, such as customers, that appear in several rows."""
    sizes = {
        name: count_groups(key_codes(main_table, ids[name])) for name in columns if name in ids
    }
    recurring_ids = [
        n
        for n, size in sizes.items()
        if 1 < size <= main_table.columns[n].non_null_count / _MIN_EVENTS
    ]
    keys = [
        ids[name] for name in sorted(recurring_ids, key=lambda name: -sizes[name])[:_MAX_HISTORIES]
    ]
    key = _add_tenant_columns(subject.key if subject else (), ids)
    if key and count_groups(key_codes(main_table, key)) <= main_table.rows / _MIN_EVENTS:
        return list(dict.fromkeys([*keys, key]))
    return keys


def _main_table_histories(
    main_table: Table, time: str, keys: Sequence[tuple[str, ...]], quantities: Sequence[str]
) -> Iterator[HistoryView]:
    for key in keys:
        window = default_window(main_table.columns[time], count_groups(key_codes(main_table, key)))
        yield HistoryView(key, key, main_table, time, [window], quantities[:_MAX_NUMERIC_COLUMNS])


def _choose_split(
    main_table: Table, outcome: Outcome, time: str, subject: RowGrouping | None
) -> tuple[Sequence[str], list[str]]:
    """Returns the columns for a random split (empty for a time-based split) and notes."""
    if subject is None or (
        time and (not subject.has_one_outcome or is_unique(main_table, subject.key))
    ):
        split_key = [] if time else find_identifying_columns(main_table, outcome.column)
        return split_key, [random_split_note(main_table, split_key)] if split_key else []
    reason = (
        f", because they tend to have the same {outcome.column.name}"
        if subject.has_one_outcome
        else ""
    )
    notes = [*group_split_notes(main_table, subject.key, reason)]
    if not time:
        notes.append(
            f"{main_table.name} has no event time, so the score may not apply to future data. "
            "To set the event time, add --time COLUMN."
        )
    return subject.key, notes


def _has_one_timestamp_per_group(main_table: Table, key: Sequence[str], time: str) -> bool:
    """Checks whether all rows in each group have the same timestamp, as order lines do."""
    has_varying_times = count_groups(key_codes(main_table, [*key, time])) > count_groups(
        key_codes(main_table, key)
    )
    return not has_varying_times and main_table.columns[time].distinct_count >= _MIN_DISTINCT_VALUES


def _without_group_key(
    main_table: Table, inputs: Sequence[str], key: Sequence[str], screening: Screening
) -> list[str]:
    """Removes the split's group key from the inputs if it looks like a plain id."""
    column = main_table.columns[key[0]]
    if len(key) > 1 or len(inputs) == 1 or column.name not in inputs or not column.has_key_type:
        return list(inputs)
    values = to_floats(column)
    if np.nanmax(values) - np.nanmin(values) > 1.2 * column.distinct_count:
        return list(inputs)
    hint = f". If it is a quantity, add --keep {column.name}" if column.dtype == "int" else ""
    screening.exclude(main_table.name, column.name, f"it is an id{hint}")
    return [name for name in inputs if name != column.name]


def _inputs(
    main_table: Table,
    columns: Sequence[str],
    ids: Collection[str],
    split_key: Sequence[str],
    keys: Collection[str],
    lookup_columns: Collection[str],
    screening: Screening,
) -> Iterator[str]:
    """Yields the request input columns. Only low-cardinality ids are included."""
    for name in columns:
        column = main_table.columns[name]
        is_split_key = name in split_key and len(split_key) == 1
        # A model should judge people by what is known about them, and not learn who they are.
        is_excluded = is_split_key or name in lookup_columns or is_person_name(name)
        if name not in ids or (is_category(column) and not is_excluded):
            yield name
        elif name not in keys:
            is_ambiguous = column.dtype == "int" and not is_id_name(name)
            hint = f". If it is a quantity, add --keep {name}" if is_ambiguous else ""
            screening.exclude(main_table.name, name, f"it is an id{hint}")
        elif not (is_split_key or is_person_name(name) or column.is_unique):
            screening.note(f"{name} is only used to look up features, and not as a category.")


def _missing_time_error(main_table: Table) -> BadInput:
    for column in main_table.columns.values():
        if column.dtype == "time" and column.non_null_count < main_table.rows:
            return BadInput(
                f"{column.name} is empty in {main_table.rows - column.non_null_count:,} "
                f"of {main_table.rows:,} rows, so forecasting is not possible",
                "Add a timestamp to every row (unmerge any merged cells), or remove --ahead.",
            )
    message = f"{main_table.name} has no event time, so forecasting is not possible"
    return BadInput(message, "Remove --ahead.")


def _no_features_error(
    main_table: Table,
    time: str,
    outcome: Outcome,
    screening: Screening,
    unused_reasons: Mapping[str, str],
) -> BadInput:
    reasons = [f"{n} is left out, because {screening.left_out[n]}." for n in screening.suspects]
    reasons += [f"{name} is not used, because {reason}." for name, reason in unused_reasons.items()]
    reasons = reasons or ["Add tables with --data, or predict another column."]
    if time:
        reasons.append(
            "To forecast the target from its earlier values, add a horizon such as --ahead 7d."
        )
    return BadInput(
        f"{main_table.name} has no usable feature columns for predicting {outcome.column.name!r}",
        " ".join(reasons),
    )


def with_preprocessing_steps(
    choices: DraftChoices, changes: Mapping[str, Sequence[str]]
) -> DraftChoices:
    """Returns the choices with each table's preprocessing steps filled in."""
    sources = choices.sources()
    steps_by_table = {name: [*dict.fromkeys(changes[name])] for name in sources if name in changes}
    for name in steps_by_table:
        if not sources[name][0].is_complete:
            raise BadInput(
                f"table {name} is too large to prepare automatically: the project needs a copy "
                f"that {' and '.join(steps_by_table[name])}",
                "Make that change in the file, or start with a subset of its rows.",
            )
    return replace(choices, prepared=steps_by_table)
