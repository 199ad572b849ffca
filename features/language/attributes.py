"""Helpful errors for unknown methods on expressions, aggregations and ``when`` builders."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import fields, is_dataclass
from typing import TYPE_CHECKING, Any, ClassVar, NoReturn

from tondo.features.errors import DefinitionError
from tondo.features.values.naming import did_you_mean


class UnknownAttribute(DefinitionError, AttributeError):
    """Raised for an unknown method. Subclasses AttributeError so that ``hasattr`` works."""


class SuggestsMethods:
    """Base class that raises UnknownAttribute, with a hint, for an unknown attribute."""

    __slots__ = ()
    _noun: ClassVar[str]

    def _hints(self) -> Mapping[str, str]:
        """Hints for method names from other libraries, where a spelling suggestion won't help."""
        return {}

    if not TYPE_CHECKING:  # type checkers would accept every attribute

        def __getattr__(self, name):
            if name.startswith("_"):  # copy, pickle and NumPy probe for such names
                raise AttributeError(f"{type(self).__name__!r} object has no attribute {name!r}")
            hint = self._hints().get(name) or did_you_mean(name, method_names(self), "methods")
            raise UnknownAttribute(f"{self._noun} has no method {name!r}", hint)


def method_names(value: object) -> list[str]:
    """The public methods of an object or class."""
    field_names = {each.name for each in fields(value)} if is_dataclass(value) else set()
    return [name for name in dir(value) if not name.startswith("_") and name not in field_names]


def raising_method(message: str, hint: str) -> Callable[..., NoReturn]:
    """Returns an operator method that always raises DefinitionError with this message and hint."""

    def fail(*_: Any) -> NoReturn:
        raise DefinitionError(message, hint)

    return fail
