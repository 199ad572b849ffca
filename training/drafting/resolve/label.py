"""Resolves --predict to a label column, or to a label that is computed from events."""

from __future__ import annotations

from collections.abc import Sequence

from tondo.features.errors import BadInput
from tondo.training.drafting.events.offers import offer_labels
from tondo.training.drafting.options.arguments import PromptCallback
from tondo.training.drafting.options.column_names import find_column, has_column
from tondo.training.drafting.options.event_labels import (
    EventOptions,
    is_event_label,
    parse_event_options,
)
from tondo.training.drafting.profile.ids import RECOMMENDER_HINT, is_id_label
from tondo.training.drafting.tables import ColumnName, Table

_NO_COLUMN_CHOICE = "none: show how to predict later events"


def find_label_column(
    tables: Sequence[Table], predict: str, key: Sequence[str], ask: PromptCallback, *, ahead: int
) -> ColumnName:
    """Returns the label column. If there is none, the error offers labels computed from events."""
    predict = predict or _prompt_for_label(tables, key, ask)
    try:
        table, column = find_column(tables, predict, "--predict")
    except BadInput as error:
        if has_column(tables, predict) or not (offers := offer_labels(tables, key, ahead)):
            raise
        if is_event_label(predict):
            advice = "Remove --ahead. " if ahead else ""
            raise BadInput(f"--predict {predict} requires --next", advice + offers) from None
        raise BadInput(error.what, error.hint if ahead else f"{error.hint} {offers}") from None
    return table.name, column.name


def _prompt_for_label(tables: Sequence[Table], key: Sequence[str], ask: PromptCallback) -> str:
    columns = [
        name if len(tables) == 1 else f"{table.name}.{name}"
        for table in tables
        for name in table.columns
    ]
    offers = offer_labels(tables, key)
    choices = [*columns, _NO_COLUMN_CHOICE] if offers else columns
    if (reply := ask("Which column should be predicted?", choices)) not in ("", _NO_COLUMN_CHOICE):
        return reply
    raise BadInput(
        "no target column was specified",
        f"Add --predict COLUMN: {', '.join(columns[:20])}. {offers}".strip(),
    )


def resolve_event_options(
    tables: Sequence[Table],
    predict: str,
    key: Sequence[str],
    horizon: int,
    every: str,
    where: Sequence[str],
) -> EventOptions | None:
    """Returns the options for a label computed from events, or None for a label column."""
    is_column = has_column(tables, predict)
    if not horizon:
        if is_column and (every or where):
            option = "--every" if every else "--where"
            raise BadInput(
                f"{option} requires --next",
                f"To predict the column {predict}, remove {option}. "
                f"{offer_labels(tables, key)}".strip(),
            )
        return None
    if not is_event_label(predict):
        advice = f"To predict the column {predict} itself, remove --next. " if is_column else ""
        matches = (table for table in tables if has_column([table], predict))
        if any(is_id_label(find_column([table], predict, "--predict")[1]) for table in matches):
            advice = f"{RECOMMENDER_HINT} "
        offers = offer_labels(tables, key, horizon) or "Otherwise, set --predict to one of these."
        raise BadInput(
            "--next requires --predict event, churn, count or sum:COLUMN", advice + offers
        )
    return parse_event_options(predict, horizon, every, where)
