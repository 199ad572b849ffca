"""Messages about a single row that was passed in Python. Clients use them without Arrow."""

from __future__ import annotations

from tondo.features.errors import BadInput

ROW_HINT = "Pass each row as {'column': value}."


def not_a_row_error(name: str, value: object) -> BadInput:
    """Returns the error for an argument whose fields have no names."""
    return BadInput(f"{name} must be a mapping, got {type(value).__name__}", ROW_HINT)
