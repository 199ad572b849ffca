"""Strings."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tondo.features.errors import DefinitionError
from tondo.features.language.functions.building import (
    call,
    require_int,
    require_string,
)
from tondo.features.language.functions.lists import search_call
from tondo.features.language.functions.registry import (
    Overload,
    define,
)

if TYPE_CHECKING:
    from tondo.features.language.expressions import Expr, Operand


class StringMethods:
    """The methods of string expressions."""

    __slots__ = ()

    @define(Overload("str -> str", str.lower), examples={"lit('Red').lower()": "red"})
    def lower(self) -> Expr:
        """Converts a string to lowercase, using Unicode rules."""
        return call("lower", self)

    @define(Overload("str -> str", str.upper), examples={"s.upper()": "RED WINE"})
    def upper(self) -> Expr:
        """Converts a string to uppercase, using Unicode rules."""
        return call("upper", self)

    @define(
        Overload("str -> str", str.strip),
        examples={"(s + ' ').strip()": "red wine", "s.strip('er')": "d win"},
    )
    def strip(self, characters: str | None = None) -> Expr:
        """Removes whitespace, or any of the ``characters``, from both ends of a string."""
        return call(
            "strip",
            self,
            params=() if characters is None else (require_string("strip", characters),),
        )

    @define(
        Overload("str -> str", lambda text, start, count: text[start : start + count]),
        examples={"s.substring(4, 3)": "win"},
    )
    def substring(self, start: int, count: int) -> Expr:
        """Extracts ``count`` code points from a string, starting at zero-based ``start``."""
        bounds = require_int("substring", start, 0), require_int("substring", count, 0)
        return call("substring", self, params=bounds)

    @define(
        Overload("str -> bool", str.startswith),
        Overload("str, str -> bool", str.startswith),
        examples={"s.starts_with('red')": True, "s.starts_with(zone)": False},
    )
    def starts_with(self, text: str | Operand) -> Expr:
        """Tests whether a string starts with ``text``."""
        return search_call("starts_with", self, text)

    @define(
        Overload("str -> bool", str.endswith),
        Overload("str, str -> bool", str.endswith),
        examples={"s.ends_with('red')": False, "s.ends_with(s)": True},
    )
    def ends_with(self, text: str | Operand) -> Expr:
        """Tests whether a string ends with ``text``."""
        return search_call("ends_with", self, text)

    @define(
        Overload("str -> list<str>", str.split),
        examples={"s.split(' ')": ["red", "wine"], "lit(' a  b').split()": ["a", "b"]},
    )
    def split(self, by: str | None = None) -> Expr:
        """Splits a string at each ``by``, keeping empty parts. By default, splits it into words."""
        if by is not None and not (by := require_string("split", by)):
            raise DefinitionError(
                "split('') has no separator", "For a list of characters, use extract_all('.')."
            )
        return call("split", self, params=(by,))
