"""Describes why a check has no result."""

from __future__ import annotations

from dataclasses import dataclass

from tondo.app.errors import TondoError
from tondo.app.row_values import without_row_values


@dataclass(frozen=True, slots=True)
class Unknown:
    """A check has no result for a resource, or for any if that is empty.

    Its alerts neither begin nor end. ``why`` says what went wrong, and is empty if the check only
    waits, as during a grace period.
    """

    resource: str = ""
    why: str = ""


def failure_of(error: Exception, resource: str = "") -> Unknown:
    """The finding of a check that raised an error."""
    why = error.what if isinstance(error, TondoError) else f"{type(error).__name__}: {error}"
    return Unknown(resource, without_row_values(why).partition("\n")[0] or type(error).__name__)
