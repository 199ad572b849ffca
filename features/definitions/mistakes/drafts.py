"""The warnings of a plan, for definitions that are tested or joined without being applied."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from tondo.features.definitions.mistakes.features import definition_warnings
from tondo.features.definitions.mistakes.units import UnitWarnings, bare_number_warnings


def draft_warnings(drafts: Iterable[Any], context: Iterable[Any] = ()) -> list[str]:
    """Returns the warnings about drafts. ``context`` has the definitions that they refer to."""
    checked, others = (
        {f"{type(each).__name__}/{each.name}": each for each in definitions}
        for definitions in (drafts, context)
    )
    return [
        *definition_warnings([*checked.items()]),
        *UnitWarnings({}, others | checked).warnings(hidden=others.keys() - checked.keys()),
    ]


def local_draft_warnings(view: Any) -> list[str]:
    """Returns the warnings about a view, including those that serializing it would hide."""
    return [*draft_warnings([view]), *bare_number_warnings(view)]
