"""Checks that a source can join a view, and names the columns that it gets."""

from __future__ import annotations

from collections.abc import Sequence

from tondo.features.definitions.key_mappings import KeyMapping, key_expressions
from tondo.features.definitions.sources import Source
from tondo.features.definitions.view_parts import ViewParts
from tondo.features.errors import DefinitionError
from tondo.features.language.previous import previous_reach
from tondo.features.values.naming import did_you_mean


def joined_column(role: str, feature: str) -> str:
    """Returns a joined feature's column name, in the format that training sets use."""
    return f"{role}__{feature}"


def check_join(source: Source, view: ViewParts, role: str, key: KeyMapping) -> None:
    """Raises DefinitionError if the source's options do not allow it to join the view."""
    context = f"source {source.name!r}"
    if key_expressions(key):
        raise DefinitionError(
            f"{context}: joins= cannot compute the key of {role!r}",
            "Use a column of the source as the key, or add the role to a service instead.",
        )
    if any(each.includes_request for each in view.aggregations.values()):
        raise DefinitionError(
            f"{context}: cannot join view {view.name!r}, which uses including_request()",
            "Move the features to join into a view without including_request().",
        )
    if view.source.joins:
        raise DefinitionError(
            f"{context}: cannot join view {view.name!r}: nested joins are not supported",
            "Join a view whose source has no joins=.",
        )
    if not _has_enough_retention(view, source.keep):
        raise DefinitionError(
            f"{context}: joined source {view.source.name!r} does not retain events long "
            "enough for this source's oldest rows",
            "Set this source's keep= to at most that source's keep= minus the view's longest "
            "window, including its ending=.",
        )
    if source.before_image is not None:
        raise DefinitionError(
            f"{context} cannot combine joins= and before_image=: a retraction would be joined with "
            "newer feature values than the row it retracts",
            "Remove joins= or before_image=.",
        )
    if source.stream is not None and view.source.is_hybrid:
        raise DefinitionError(
            f"streaming {context} cannot join view {view.name!r}, whose source has both at= and "
            "stream=",
            "Join a view of a source that has only one of them.",
        )


def _has_enough_retention(view: ViewParts, retention: int | None) -> bool:
    """Whether the view's source retains enough events to join rows up to ``retention`` µs old."""
    if view.source.keep is None:
        return True
    lookback = max((a.max_event_age(view.hop) or 0 for a in view.aggregations.values()), default=0)
    lookback += previous_reach(*view.aggregations.values())
    return retention is not None and retention + lookback <= view.source.keep


def check_join_keys(source: Source, view: ViewParts, key_columns: Sequence[str]) -> None:
    """Raises DefinitionError if the source lacks a key column, or has it with another type."""
    columns = source.schema or {}
    for column, dtype in zip(key_columns, view.entity.types, strict=True):
        actual_type = columns.get(column)
        if actual_type != dtype:
            hint = did_you_mean(column, columns, "columns")
            raise DefinitionError(
                f"source {source.name!r}: joining view {view.name!r} requires column "
                f"{column}: {dtype}, but the source has {actual_type or 'no such column'}",
                hint if actual_type is None else "Use the type that the entity declares.",
            )
