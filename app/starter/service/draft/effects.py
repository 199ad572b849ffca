"""Rejects a ``--link``, ``--key`` or ``--keep`` that would have no effect on the project."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence

from tondo.app.errors import BadInput
from tondo.app.starter.service.draft.further_links import equivalent_columns
from tondo.app.starter.service.draft.guidance import ColumnName, InitOptions
from tondo.app.starter.service.draft.routes import JoinPaths
from tondo.app.starter.service.draft.screening import Screening
from tondo.app.starter.service.draft.views import HistoryView, LookupView


def require_links_used(
    guidance: InitOptions, routes: JoinPaths, unused_reasons: Mapping[str, str]
) -> None:
    """Raises BadInput unless every ``--link`` joins a table that the model uses."""
    used_tables = set(routes.previous) - set(unused_reasons)
    for name in reversed(routes.previous):
        if name in used_tables:
            used_tables.add(routes.previous[name])
    for source, target in guidance.links:
        # Two columns are also connected if both are joined with a third.
        joined_columns = equivalent_columns(source, routes.followed)
        if target in joined_columns and any(
            b in joined_columns and b[0] in used_tables for _, b in routes.followed
        ):
            continue
        tables = [target[0], source[0]]
        reasons = [
            f"{n} is not used, because {unused_reasons[n]}." for n in tables if n in unused_reasons
        ]
        joins = [
            f"{b[0]} is joined by {'.'.join(a)}={'.'.join(b)}."
            for a, b in routes.followed
            if b[0] in tables
        ]
        hint = "Remove this option, or remove another link with --link TABLE.COLUMN=none."
        raise BadInput(
            f"--link {'.'.join(source)}={'.'.join(target)} would have no effect",
            " ".join([*reasons, "Otherwise, remove this option."] if reasons else [*joins, hint]),
        )


def require_key_used(
    guidance: InitOptions,
    full_key: Sequence[str],
    split_key: Sequence[str],
    views: Sequence[HistoryView | LookupView],
) -> None:
    """Raises BadInput unless ``--key`` is used for the split or as a view's key."""
    has_view = any(set(view.columns) == set(full_key) for view in views)
    if guidance.key and set(guidance.key) != set(split_key) and not has_view:
        raise BadInput(
            f"--key {','.join(guidance.key)} would have no effect, because the key is unique in "
            "every row",
            "Pass an entity key that several rows share, or remove --key.",
        )


def require_kept_columns_used(
    guidance: InitOptions,
    inputs: Collection[ColumnName],
    views: Sequence[HistoryView | LookupView],
    screening: Screening,
    unused_reasons: Mapping[str, str],
) -> None:
    """Raises BadInput unless the model uses every column and table passed to ``--keep``."""
    used_columns = {screening.label(*column) for column in (*inputs, *_view_columns(views))}
    for table, name in sorted(guidance.keep):
        label = screening.label(table, name)
        if table in unused_reasons:
            hint = f"{table} is not used, because {unused_reasons[table]}. Otherwise, remove"
        elif not name or label in used_columns:
            continue
        elif label in screening.left_out:
            hint = f"{label} is left out, because {screening.left_out[label]}. Otherwise, remove"
        else:
            hint = (
                "Keys and event times are not features, and ids, times, constants and free text "
                "are not aggregated. Remove"
            )
        raise BadInput(f"--keep {label} would have no effect", f"{hint} this option.")


def _view_columns(views: Sequence[HistoryView | LookupView]) -> Iterator[ColumnName]:
    for view in views:
        names = view.features if isinstance(view, LookupView) else [*view.numbers, *view.categories]
        yield from ((view.table.name, name) for name in names)
