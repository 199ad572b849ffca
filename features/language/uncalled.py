"""Catches forgotten parentheses. With a plain method, ``t.hour == 3`` would be False."""

from __future__ import annotations

from collections.abc import Callable
from functools import update_wrapper
from types import MethodType
from typing import Any, NoReturn

from tondo.features.errors import DefinitionError
from tondo.features.language.attributes import UnknownAttribute, method_names


class Uncalled:
    """A callable that raises DefinitionError when it is used as a value."""

    def __init__(self, method: Callable[..., Any]) -> None:
        self._method = method
        update_wrapper(self, method)

    def __call__(self, *args: Any, **kwargs: Any) -> Any:
        return self._method(*args, **kwargs)

    def __getattr__(self, name: str) -> NoReturn:
        if name.startswith("_"):
            raise AttributeError(name)
        self.reject(error=UnknownAttribute)

    def reject(self, *_: Any, error: type[DefinitionError] = DefinitionError) -> NoReturn:
        """Raises the error that asks for parentheses."""
        name = self._method.__name__
        kind, dot = ("method", ".") if isinstance(self._method, MethodType) else ("function", "")
        usage = {"col": "col('x')", "ref": "ref('x')"}.get(name, f"{dot}{name}()")
        raise error(f"{name} is a {kind}, but is used as a value", f"Add parentheses: {usage}.")

    __lt__ = __le__ = __gt__ = __ge__ = __getitem__ = reject
    __iter__ = None  # __getitem__ would make it look iterable
    __add__ = __sub__ = __mul__ = __truediv__ = __floordiv__ = __mod__ = __pow__ = reject
    __radd__ = __rsub__ = __rmul__ = __rtruediv__ = __rfloordiv__ = __rmod__ = __rpow__ = reject
    __and__ = __rand__ = __or__ = __ror__ = __invert__ = __neg__ = __abs__ = reject
    __round__ = __int__ = __float__ = reject


class UncalledMethod(Uncalled):
    """A bound method of an expression."""

    def __repr__(self) -> str:
        return f"<method {self._method.__name__}, without its parentheses>"

    def __eq__(self, other: object) -> NoReturn:
        self.reject()

    def __hash__(self) -> int:
        return hash(self._method)


class UncalledFunction(Uncalled):
    """A module's function. It is compared, inspected and pickled like a plain one."""

    def __repr__(self) -> str:
        return f"<function {self._method.__name__}>"

    def __reduce__(self) -> str:
        return self._method.__qualname__

    def __get__(self, instance: object, owner: type | None = None) -> Callable[..., Any]:
        return self if instance is None else MethodType(self, instance)


class _GuardedMethod:
    def __init__(self, function: Callable[..., Any]) -> None:
        self._function = function

    def __get__(self, instance: object, owner: type | None = None) -> Callable[..., Any]:
        if instance is None:
            return self._function
        return UncalledMethod(MethodType(self._function, instance))


def require_parentheses(cls: type) -> None:
    """Makes the public methods of a class reject any use other than a call."""
    for name in method_names(cls):
        setattr(cls, name, _GuardedMethod(getattr(cls, name)))
