"""Exceptions raised by the control plane and the CLI."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from tondo.features.errors import (
    BadInput,
    Conflict,
    DamagedData,
    DefinitionError,
    NotFound,
    QuotaExceeded,
    TondoError,
    Unavailable,
)


class AppError(TondoError):
    """Base class for control plane errors."""


class Usage(AppError, BadInput):
    """The arguments of a command, method or request are invalid."""


class Cancelled(AppError):
    """The run was canceled."""


class Hidden(NotFound):
    """A not-found error that does not reveal whether the resource exists in another project."""


class QuotaUsedUp(QuotaExceeded, Conflict):
    """The project has used up its quota for training runs or data."""


class QuotaTooSmall(QuotaExceeded, DefinitionError):
    """The definitions exceed the project's quota."""


class SettingsError(AppError):
    """A setting is unknown or has an invalid value."""


@contextmanager
def usage(error_type: type[TondoError] = BadInput) -> Iterator[None]:
    """Re-raises errors of type ``error_type`` as Usage, which exits with code 2."""
    try:
        yield
    except Usage:
        raise
    except error_type as error:
        raise Usage(error.what, error.hint) from error


__all__ = [
    "AppError",
    "BadInput",
    "Cancelled",
    "Conflict",
    "DamagedData",
    "DefinitionError",
    "Hidden",
    "NotFound",
    "QuotaTooSmall",
    "QuotaUsedUp",
    "SettingsError",
    "TondoError",
    "Unavailable",
    "Usage",
    "usage",
]
