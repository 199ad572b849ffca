"""Represents checks that could not produce a result."""

from __future__ import annotations

from dataclasses import dataclass

from tondo.app.errors import TondoError
from tondo.app.row_values import redact_row_values


@dataclass(frozen=True, slots=True)
class Unknown:
    """An inconclusive check result. An empty ``resource`` means all resources.

    The check's alerts neither fire nor resolve. ``why`` describes the failure, and is empty if the
    check is only waiting, such as during a grace period.
    """

    resource: str = ""
    why: str = ""


def to_inconclusive_check(error: Exception, resource: str = "") -> Unknown:
    """Converts a check's exception to an inconclusive result, with row values redacted."""
    reason = error.what if isinstance(error, TondoError) else f"{type(error).__name__}: {error}"
    return Unknown(resource, redact_row_values(reason).partition("\n")[0] or type(error).__name__)
