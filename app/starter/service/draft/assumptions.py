"""Lists the assumptions behind a drafted model's score that the data cannot verify."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from tondo.app.starter.service.draft.completions import completion_times
from tondo.app.starter.service.draft.event_times import find_validity
from tondo.app.starter.service.draft.horizons import duration_text
from tondo.app.starter.service.draft.measures import numbers, take
from tondo.app.starter.service.draft.related import LinkedViews
from tondo.app.starter.service.draft.screening import Screening
from tondo.app.starter.service.draft.tables import Table
from tondo.app.starter.service.draft.trial_model import TrialModel
from tondo.app.starter.service.draft.views import Facts, History

HEADING = "The score is too high unless these assumptions hold, which the data cannot prove:"


def column_assumptions(
    main: Table,
    inputs: Sequence[str],
    views: Sequence[History | Facts],
    related: LinkedViews,
    screening: Screening,
) -> Iterator[str]:
    """Yields the assumptions about a model's input columns, each with a remedy."""
    strongest = _strongest_columns(main, inputs, related, screening)
    if inputs:
        label = screening.evidence.outcome.column.name
        names = [name for name in strongest if name in inputs]
        yield (
            f"The columns that requests supply are known before {label} "
            f"is{_strongest_clause(names)}. If not, remove the column from definitions.py."
        )
    if tables := [*dict.fromkeys(_untimed_tables(views, screening))]:
        names = [name for name in strongest if name.rpartition(".")[0] in tables]
        yield (
            f"The rows and values of {_join_names(tables)} existed, unchanged, before each outcome"
            f"{_strongest_clause(names)}. If not, add the time at which each row was "
            "written, or leave "
            "the table out of --data."
        )
    timed = {view.table.name: view for view in views if view.time and view.table.name != main.name}
    yield from map(_final_values_assumption, timed.values())


def _final_values_assumption(view: History | Facts) -> str:
    validity = find_validity(view.table, view.keys)
    ends = [] if validity else completion_times(view.table, view.time)
    later = f", and not written at {' or '.join(ends)}" if ends else ""
    return (
        f"The values that the model reads from {view.table.name} were final at its {view.time}"
        f"{later}. If not, remove their features from definitions.py."
    )


def label_assumption(
    label: str, time: str, gap: int, subjects: Sequence[tuple[str, ...]], *, is_feature: bool
) -> str:
    """Returns the assumption that a time-based split makes about the label.

    ``is_feature`` is true if the model uses earlier labels as features.
    """
    if is_feature:
        return (
            f"The value of {label} is known at its {time}, since later rows use it as a feature. "
            "If not, add the delay to --ahead."
        )
    if gap:
        return (
            f"The value of {label} is known within {duration_text(gap)} of its {time}. If not, "
            "increase GAP in model.py."
        )
    same = f", in which the same {' and '.join(subjects[0])} recurs" if subjects else ""
    return (
        f"The value of {label} is known before the start of the split's next period{same}. If it "
        "takes longer, end train= and validate= in model.py that much earlier."
    )


def _strongest_columns(
    main: Table, inputs: Sequence[str], related: LinkedViews, screening: Screening
) -> list[str]:
    evidence = screening.evidence
    columns = {name: take(main.columns[name], evidence.rows) for name in inputs}
    for (index, name), column in related.looked_up.items():
        label = screening.label(related.facts[index].table.name, name)
        if label not in screening.left_out:
            columns.setdefault(label, column)
    values = {name: numbers(column) for name, column in columns.items()}
    return TrialModel(values, evidence.outcomes).top_features()


def _untimed_tables(views: Sequence[History | Facts], screening: Screening) -> Iterator[str]:
    """Yields the names of tables that are joined without a point-in-time filter."""
    for view in views:
        names = view.features if isinstance(view, Facts) else [*view.numbers, *view.categories]
        source = screening.origin(view.table.name, view.keys[0])[0]
        if not view.time:
            yield source
        for name in names:  # a prepared table has columns of further tables
            if (table := screening.origin(view.table.name, name)[0]) not in (
                source,
                view.table.name,
            ):
                yield table


def _strongest_clause(names: Sequence[str]) -> str:
    return f"; the score depends most on {_join_names(names)}" if names else ""


def _join_names(names: Sequence[str]) -> str:
    return " and ".join(filter(None, [", ".join(names[:-1]), names[-1]]))
