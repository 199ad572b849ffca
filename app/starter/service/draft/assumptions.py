"""Lists the unverifiable assumptions that a drafted model's score relies on."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from tondo.app.starter.service.draft.completions import completion_time_columns
from tondo.app.starter.service.draft.event_times import find_validity
from tondo.app.starter.service.draft.horizons import format_duration_words
from tondo.app.starter.service.draft.measures import take_rows, to_floats
from tondo.app.starter.service.draft.related import LinkedViews
from tondo.app.starter.service.draft.screening import Screening
from tondo.app.starter.service.draft.tables import Table
from tondo.app.starter.service.draft.trial_model import TrialModel
from tondo.app.starter.service.draft.views import HistoryView, LookupView

ASSUMPTIONS_HEADING = (
    "The score relies on these assumptions, which cannot be verified from the data:"
)


def column_assumptions(
    main_table: Table,
    inputs: Sequence[str],
    views: Sequence[HistoryView | LookupView],
    linked_views: LinkedViews,
    screening: Screening,
) -> Iterator[str]:
    """Yields the assumptions about a model's input columns, each with a remedy."""
    top_columns = _strongest_columns(main_table, inputs, linked_views, screening)
    if inputs:
        label = screening.evidence.outcome.column.name
        names = [name for name in top_columns if name in inputs]
        yield (
            f"All request columns are available before {label} is "
            f"known{_describe_strongest_columns(names)}. If not, remove the column from "
            "definitions.py."
        )
    if tables := [*dict.fromkeys(_untimed_tables(views, screening))]:
        names = [name for name in top_columns if name.rpartition(".")[0] in tables]
        yield (
            f"The rows in {_join_names(tables)} were final before each "
            f"outcome{_describe_strongest_columns(names)}. If not, add a column with each "
            "row's write time, "
            "or remove the table from --data."
        )
    timed_views = {
        view.table.name: view for view in views if view.time and view.table.name != main_table.name
    }
    yield from map(_final_values_assumption, timed_views.values())


def _final_values_assumption(view: HistoryView | LookupView) -> str:
    validity = find_validity(view.table, view.keys)
    end_columns = [] if validity else completion_time_columns(view.table, view.time)
    update_clause = f", and not updated at {' or '.join(end_columns)}" if end_columns else ""
    return (
        f"The values that the model reads from {view.table.name} were final as of "
        f"{view.time}{update_clause}. If not, remove their features from definitions.py."
    )


def label_assumption(
    label: str, time: str, gap: int, subjects: Sequence[tuple[str, ...]], *, is_feature: bool
) -> str:
    """Returns the assumption that a time-based split makes about the label.

    ``is_feature`` is true if the model uses earlier labels as features.
    """
    if is_feature:
        return (
            f"The value of {label} is known as of {time}, since later rows use it as a feature. "
            "If not, add the delay to --ahead."
        )
    if gap:
        return (
            f"The value of {label} is known within {format_duration_words(gap)} of its "
            f"{time}. If not, "
            "increase GAP in model.py."
        )
    entity_clause = (
        f" (the same {' and '.join(subjects[0])} occurs in several periods)" if subjects else ""
    )
    return (
        f"The value of {label} is known before the next split period starts{entity_clause}. If "
        "labels arrive later, move the end of train= and validate= in model.py back by that delay."
    )


def _strongest_columns(
    main_table: Table, inputs: Sequence[str], linked_views: LinkedViews, screening: Screening
) -> list[str]:
    evidence = screening.evidence
    columns = {name: take_rows(main_table.columns[name], evidence.rows) for name in inputs}
    for (index, name), column in linked_views.looked_up.items():
        label = screening.label(linked_views.facts[index].table.name, name)
        if label not in screening.left_out:
            columns.setdefault(label, column)
    values = {name: to_floats(column) for name, column in columns.items()}
    return TrialModel(values, evidence.outcomes).top_features()


def _untimed_tables(
    views: Sequence[HistoryView | LookupView], screening: Screening
) -> Iterator[str]:
    """Yields the names of tables that are joined without a point-in-time filter."""
    for view in views:
        names = view.features if isinstance(view, LookupView) else [*view.numbers, *view.categories]
        source = screening.origin(view.table.name, view.keys[0])[0]
        if not view.time:
            yield source
        for name in names:  # a prepared table has columns of further tables
            if (table := screening.origin(view.table.name, name)[0]) not in (
                source,
                view.table.name,
            ):
                yield table


def _describe_strongest_columns(names: Sequence[str]) -> str:
    return f"; the score depends most on {_join_names(names)}" if names else ""


def _join_names(names: Sequence[str]) -> str:
    return " and ".join(filter(None, [", ".join(names[:-1]), names[-1]]))
