"""Writes constants, expressions and definitions as the syntax that builds them."""

from __future__ import annotations

import ast
import math
from collections.abc import Callable, Mapping
from dataclasses import dataclass, is_dataclass
from datetime import date, datetime, timedelta
from pathlib import Path, PurePath
from types import GenericAlias
from typing import Any
from zoneinfo import ZoneInfo

import numpy as np

from tondo import features, training
from tondo.features.definitions.horizon import FORECAST_TIME
from tondo.features.definitions.views import ViewRole
from tondo.features.durations import Duration, DurationPower, ScaledDuration, as_duration
from tondo.features.errors import DefinitionError
from tondo.features.language.aggregations import Aggregation, EventCount
from tondo.features.language.expressions import Aggregated, Call, Col, Lit, QueryTime, Ref
from tondo.training.writing.arguments import constructor_arguments
from tondo.training.writing.layout import on_own_line
from tondo.training.writing.modules import Module, call_node
from tondo.training.writing.spellings import (
    Spelling,
    python_constant,
    spell_aggregation,
    spell_call,
)

_OPERATORS = {
    "add": ast.Add, "sub": ast.Sub, "mul": ast.Mult, "truediv": ast.Div, "floordiv": ast.FloorDiv,
    "mod": ast.Mod, "pow": ast.Pow, "and": ast.BitAnd, "or": ast.BitOr, "neg": ast.USub,
    "invert": ast.Invert, "eq": ast.Eq, "ne": ast.NotEq, "lt": ast.Lt, "le": ast.LtE,
    "gt": ast.Gt, "ge": ast.GtE,
}  # fmt: skip
_POSITIONAL = (
    *("ahead", "database", "family", "function", "name", "outcome", "path", "rows", "source"),
    *("sql", "table", "views"),
)
"""The fields that are passed without their name, as far as a constructor allows it."""


@dataclass(frozen=True, slots=True)
class Line:
    """An argument or item that gets a line of its own, which may end with a comment."""

    value: Any
    comment: str = ""


class SyntaxWriter:
    """Writes values for one module.

    ``refer`` returns the syntax for a value that is defined elsewhere, and None for all others.
    """

    def __init__(
        self, module: Module, refer: Callable[[Any], ast.expr | None] = lambda _: None
    ) -> None:
        self.module, self._refer = module, refer

    def write(self, value: Any) -> ast.expr:
        """Returns an expression that builds a value. Raises DefinitionError if there is none."""
        if isinstance(value, ast.expr):
            return value
        if isinstance(value, Line):
            return on_own_line(self.write(value.value), value.comment)
        if reference := self._refer(value):
            return reference
        if spelling := _spell(value):
            return self._write_spelling(spelling)
        if isinstance(value, Aggregated):
            return self.write(value.aggregation)
        if is_dataclass(value) and type(value).__module__.startswith("tondo."):
            return self.construct(value)
        return self._write_constant(value)

    def call(self, function: Any, /, *args: Any, **options: Any) -> ast.Call:
        """Writes a call of a class, or of syntax."""
        keywords = {name: self.write(value) for name, value in options.items()}
        return call_node(self.write(function), *map(self.write, args), **keywords)

    def construct(self, value: Any, **changes: Any) -> ast.Call:
        """Writes the call of a dataclass's constructor. ``changes`` replace its fields."""
        if isinstance(value, Call):  # this constructor does not convert aggregations
            changes["args"] = tuple(
                self.construct(arg) if isinstance(arg, Aggregated) else arg for arg in value.args
            )
        options, args = constructor_arguments(value, **changes), []
        for name in value.__match_args__:
            if name not in _POSITIONAL or name not in options or isinstance(options[name], Line):
                break
            args.append(options.pop(name))
        return self.call(type(value), *args, **options)

    def _write_spelling(self, spelling: Spelling) -> ast.expr:
        name = spelling.name
        if spelling.receiver is not None:
            method = ast.Attribute(self.write(spelling.receiver), name)
            return self.call(method, *spelling.args, **spelling.options)
        if not name.startswith("__"):
            return self.call(self.module.feature_api(name), *spelling.args, **spelling.options)
        left, *right = map(self.write, spelling.args)
        if name == "__getitem__":
            return ast.Subscript(left, right[0])
        operator: Any = _OPERATORS[name.strip("_")]()
        if isinstance(operator, ast.cmpop):
            return ast.Compare(left, [operator], right)
        return ast.BinOp(left, operator, right[0]) if right else ast.UnaryOp(operator, left)

    def _write_constant(self, value: Any) -> ast.expr:
        match value := as_duration(value):
            case None | bool():
                return ast.Constant(value)
            case str():
                return ast.Constant(str.__str__(value))
            case np.generic() | np.ndarray():
                return self.write(value.tolist())
            case Duration() | ScaledDuration() | DurationPower():
                return self._write_duration(value)
            case float() if not math.isfinite(value):
                return self.call(float, repr(value))
            case int() | float():
                number = ast.Name(f"{abs(value):_}" if abs(value) >= 10_000 else repr(abs(value)))
                return ast.UnaryOp(ast.USub(), number) if math.copysign(1, value) < 0 else number
            case Mapping():
                return ast.Dict([*map(self.write, value)], [*map(self.write, value.values())])
            case list():
                return ast.List([*map(self.write, value)])
            case tuple():
                return ast.Tuple([*map(self.write, value)])
            case set() | frozenset():
                return ast.Set([*map(self.write, sorted(value, key=repr))])
            case range():
                return self.call(range, value.start, value.stop, value.step)
            case slice():
                ends = (
                    None if end is None else self.write(end) for end in (value.start, value.stop)
                )
                return ast.Slice(*ends)
            case datetime():
                return self._write_time(value)
            case date():
                return self.call(date, value.year, value.month, value.day)
            case PurePath():
                return self.call(Path, str(value))
            case GenericAlias(__origin__=origin, __args__=args):
                return ast.Subscript(self.write(origin), self.write(args if args[1:] else args[0]))
            case type():
                return self._write_class(value)
        raise DefinitionError(
            f"a value of type {type(value).__name__} cannot be written as code",
            "Use numbers, strings, times, lists and dicts. Create other objects in a custom step.",
        )

    def _write_class(self, kind: type) -> ast.expr:
        name, module = kind.__name__, kind.__module__
        if module == "builtins":
            return ast.Name(name)
        if name in features.__all__:
            return self.module.feature_api(name)
        module = "tondo.training" if name in training.__all__ else module.partition("._")[0]
        return self.module.imported(module, name)

    def _write_duration(self, value: Duration | ScaledDuration | DurationPower) -> ast.expr:
        if isinstance(value, DurationPower):
            return self.call(DurationPower, value.exact, value.power)
        if isinstance(value, ScaledDuration):
            if value.unit == 1 and value.is_integer():
                return ast.BinOp(self.write(Duration(value)), ast.Mult(), ast.Constant(1.0))
            return self.call(ScaledDuration, float(value), value.unit)
        for unit in ("days", "hours", "minutes", "seconds", "milliseconds"):
            count, remainder = divmod(int(value), int(getattr(features, unit)(1)))
            if not remainder:
                return self.call(self.module.feature_api(unit), count)
        return self.call(Duration, int(value))

    def _write_time(self, time: datetime) -> ast.expr:
        parts = [*time.timetuple()[:6], time.microsecond]
        while not parts[-1]:
            parts.pop()
        if isinstance(time.tzinfo, ZoneInfo) and time.tzinfo.key and not time.fold:
            return self.call(datetime, *parts, tzinfo=self.call(ZoneInfo, time.tzinfo.key))
        if time.utcoffset() == timedelta(0):
            return self.call(datetime, *parts, tzinfo=self.module.imported("datetime", "UTC"))
        return self.call(ast.Attribute(self.write(datetime), "fromisoformat"), time.isoformat())


def _spell(value: Any) -> Spelling | None:
    match value:
        case Spelling():
            return value
        case Col(name):
            return Spelling("forecast_time") if name == FORECAST_TIME else Spelling("col", [name])
        case Ref(name):
            return Spelling("ref", [name])
        case QueryTime():
            return Spelling("query_time")
        case Lit() if (constant := python_constant(value)) is not value:
            return Spelling("lit", [constant])
        case Call():
            return spell_call(value)
        case Aggregation():
            return spell_aggregation(value)
        case EventCount(count):
            return Spelling("events", [count])
        case ViewRole(view, role, key):
            return Spelling("as_", [role], view, {"key": key})
    return None
