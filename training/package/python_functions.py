"""Keeps Python functions out of a model's expressions, where they would skip apply's checks."""

from __future__ import annotations

from typing import Any

from tondo.features.definitions.user_code import functions_in
from tondo.features.errors import DefinitionError

_COLUMN_HINT = (
    "Make it a feature of a RequestView, add that view to the model's service, and read it with "
    'ref("view:feature").'
)


def reject_functions(subject: str, expressions: Any, hint: str = _COLUMN_HINT) -> None:
    """Raises DefinitionError if the expressions call a Python function."""
    if functions := functions_in(expressions):
        name = functions[0].name
        raise DefinitionError(f"{subject} calls function {name}, which only features can do", hint)
