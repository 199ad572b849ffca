"""Strings."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any

from tondo.features.errors import DefinitionError
from tondo.features.language.functions.building import (
    call,
    require_choice,
    require_int,
    require_string,
)
from tondo.features.language.functions.lists import search_call
from tondo.features.language.functions.registry import (
    Overload,
    define,
)
from tondo.features.language.json_fields import parse_path, read_field
from tondo.features.language.patterns import Pattern

if TYPE_CHECKING:
    from tondo.features.language.expressions import Expr, Operand


def _apply(text: str, function: Callable[[str], Any]) -> Any:
    return function(text)


def _replacer(pattern: str, value: str, is_literal: bool, limit: int) -> Callable[[str], str]:
    if is_literal:
        return lambda text: text.replace(pattern, value, limit)
    return Pattern(pattern).replacer(value, limit)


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

    @define(
        Overload("str -> str", _apply),
        prepare=_replacer,
        examples={
            "s.replace('e', '.')": "r.d win.",
            "s.replace('[a-e]', '', literal=False, n=2)": "r wine",
        },
    )
    def replace(
        self, pattern: str, value: str | None = None, *, literal: bool = True, n: int = -1
    ) -> Expr:
        """Replaces every occurrence of a substring, as Python, pandas and SQL do.

        Args:
            pattern: The text to find.
            value: Its replacement.
            literal: If false, both are read as in ``replace_all``.
            n: The maximum number of replacements, or -1 for all.
        """
        if value is None or not isinstance(pattern, str):
            raise DefinitionError(
                "replace() requires two constant strings",
                "For example: replace('-', ''). To replace whole values, use "
                "x.lookup({1: None}, default=x).",
            )
        strings = require_string("replace", pattern), require_string("replace", value)
        limit = require_int("replace", n, -1) or require_int("replace", n, 1)
        return call(
            "replace",
            self,
            params=(*strings, require_choice("replace", literal, True, False), limit),
        )

    @define(examples={"s.replace_all('(.+) (.+)', '$2, $1')": "wine, red"})
    def replace_all(self, pattern: str, value: str, *, literal: bool = False) -> Expr:
        r"""Replaces every match of a regular expression, or with ``literal`` of a substring.

        In ``value``, ``$1``, ``\1`` and ``${name}`` are groups of the ``pattern``; ``$$`` is ``$``.
        """
        return self.replace(pattern, value, literal=literal)

    @define(
        Overload("str -> bool", _apply),
        prepare=lambda pattern: Pattern(pattern).matches,
        examples={"s.matches('w.n')": True, "s.matches('^w')": False},
    )
    def matches(self, pattern: str) -> Expr:
        """Tests whether a regular expression occurs anywhere. Anchor it with ``^`` and ``$``."""
        return call("matches", self, params=(require_string("matches", pattern),))

    @define(
        Overload("str -> str", _apply),
        prepare=lambda pattern, group: partial(Pattern(pattern).extract, group=group),
        examples={"s.extract(' (.+)')": "wine", "s.extract('[0-9]+')": None},
    )
    def extract(self, pattern: str, group_index: int | str | None = None) -> Expr:
        """Returns the first group of the first match, or null without a match.

        A ``pattern`` without groups gives the whole match. ``group_index`` chooses another group.
        """
        pattern = require_string("extract", pattern)
        compiled = Pattern(pattern)
        group = min(1, compiled.group_count) if group_index is None else group_index
        return call("extract", self, params=(pattern, compiled.group_index(group)))

    @define(
        Overload("str -> list<str>", _apply),
        prepare=lambda pattern: Pattern(pattern).extract_all,
        examples={"s.extract_all('[aeiou]')": ["e", "i", "e"]},
    )
    def extract_all(self, pattern: str) -> Expr:
        """Returns all matches of a regular expression, as a list."""
        return call("extract_all", self, params=(require_string("extract_all", pattern),))

    @define(
        Overload("str -> str", read_field),
        prepare=parse_path,
        examples={"json.json_field('cart.items[0].price').cast(float)": 9.5},
    )
    def json_field(self, path: str) -> Expr:
        """Returns the field at a ``path`` of a JSON string, as a string that can be cast.

        The result is null if the field is missing or null, or if the JSON is invalid.
        """
        return call("json_field", self, params=(require_string("json_field", path),))
