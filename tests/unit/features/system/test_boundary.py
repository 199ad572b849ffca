"""Exceptions of libraries become TondoErrors that programs can still catch by their old class."""

from __future__ import annotations

import inspect
import json
import os
import pickle
from collections.abc import Callable, Iterator
from functools import partial
from importlib import import_module
from itertools import product
from operator import getitem
from pathlib import Path
from typing import Any

import pandas as pd
import pyarrow as pa
import pydantic
import pytest

import tondo
import tondo.features as f
from tondo.features import TondoError
from tondo.features.errors import is_transient
from tondo.features.system.boundary import Unexpected, boundary, wrap_error


def _raised(function: Callable[..., Any], *arguments: Any) -> Exception:
    try:
        function(*arguments)
    except Exception as error:
        return error
    raise AssertionError("nothing was raised")


@pytest.mark.parametrize(
    ("call", "kind"),
    [
        ((int, "x"), ValueError),
        ((getitem, {}, "x"), KeyError),
        ((bytes.decode, b"\xff"), UnicodeDecodeError),
        ((json.loads, "{"), json.JSONDecodeError),
        ((pa.concat_tables, []), pa.ArrowInvalid),
        ((import_module, "no_such_module"), ModuleNotFoundError),
        ((pydantic.TypeAdapter(int).validate_python, "x"), ValueError),
    ],
)
def test_a_wrapped_error_keeps_its_class_and_cause(call: Any, kind: type[Exception]) -> None:
    """It also survives the trip to another process."""
    original = _raised(*call)
    error = wrap_error(original)
    assert (error.__cause__, error.args) == (original, original.args)
    for copy in (error, pickle.loads(pickle.dumps(error))):
        assert isinstance(copy, Unexpected)
        assert isinstance(copy, kind)
        assert str(copy).startswith(f"unexpected error: {type(original).__name__}: ")


def test_errors_of_the_operating_system_keep_their_fields(tmp_path: Path) -> None:
    """They are no bugs, so they are not called unexpected."""
    error = wrap_error(_raised(os.listdir, str(tmp_path / "none")))
    assert isinstance(error, FileNotFoundError)
    assert not isinstance(error, Unexpected)
    assert (error.errno, error.filename) == (2, str(tmp_path / "none"))
    assert str(error).startswith(f"{tmp_path / 'none'}: No such file or directory\nHint: ")
    assert is_transient(wrap_error(TimeoutError()))


def test_an_iterator_is_guarded_too() -> None:
    """The error comes after the function has returned."""
    with pytest.raises(Unexpected, match="JSONDecodeError"):
        list(boundary(map)(json.loads, ["1", "{"]))


def test_errors_in_the_callers_code_pass_unchanged(tmp_path: Path) -> None:
    """That includes a library's error in a generator of rows, and a missing argument."""

    def rows() -> Iterator[Any]:
        yield json.loads("{")

    store = tondo.open(tmp_path)
    assert type(_raised(store.ingest, "orders", rows())) is json.JSONDecodeError
    assert type(_raised(store.ingest)) is TypeError


def test_a_store_raises_errors_of_both_classes(tmp_path: Path) -> None:
    """Programs that catch the built-in class keep working."""
    store = tondo.open(tmp_path / "home")
    missing = _raised(store.export_model, "a.b:1", tmp_path / "none" / "model.zip")
    assert isinstance(missing, FileNotFoundError)
    assert isinstance(missing, TondoError)
    assert missing.filename == str(tmp_path / "none")
    wrong_type = _raised(store.plan, 5)
    assert isinstance(wrong_type, TypeError)
    assert isinstance(wrong_type, TondoError)
    explained = _raised(store.describe, 5)
    assert isinstance(explained, AttributeError)
    assert str(explained) == "describe(): ref cannot be 5 (int)\nHint: Pass a string."


@pytest.mark.thorough
def test_a_wrong_type_is_never_called_a_bug(tmp_path, monkeypatch):
    """Tries several wrong values for each named parameter of each method."""
    monkeypatch.chdir(tmp_path)
    store = tondo.open(tmp_path / "home")
    failures, calls = [], 0
    for method in (getattr(store, name) for name in dir(tondo.Store) if name[0] != "_"):
        for arguments in _wrong_calls(inspect.signature(method)):
            calls += 1
            try:
                method(*arguments.args, **arguments.kwargs)
            except Unexpected as error:
                failures.append(f"{method.__name__} {arguments}: {error.what}")
            except TondoError:
                continue
    assert calls > 500
    assert not failures, "\n".join(failures)


def _wrong_calls(signature):
    named = [p for p in signature.parameters.values() if "VAR" not in p.kind.name]
    required = {
        p.name: {} if "Mapping" in p.annotation else "a" for p in named if p.default is p.empty
    }
    for parameter, value in product(named, (1.5, None, [5], {1: 2}, object())):
        yield inspect.BoundArguments(signature, {**required, parameter.name: value})


def test_every_public_method_is_guarded() -> None:
    """A new method needs no decorator of its own."""
    methods = [getattr(tondo.Store, name) for name in dir(tondo.Store) if not name.startswith("_")]
    assert {method.__code__.co_name for method in methods} == {"wrapper", "checked"}


@pytest.mark.parametrize("value", [pd.NA, pd.Series([1, 2]), pd.Series([1, 2]).to_numpy()])
def test_a_definition_refuses_values_without_a_truth_value(value):
    """Testing one in an ``if`` would raise an error of NumPy or pandas."""
    view = f.RequestView("r", {"x": int}, {"x": f.col("x")})
    source = partial(f.Source, "s", table="lake.s", event_time="at")
    for create, options in [
        (f.Expect, ["daily"]),
        (source, ["joins", "event_time", "available_at"]),
        (partial(f.FeatureService, "s", [view]), ["on_stale", "clock"]),
    ]:
        for option in options:
            with pytest.raises(f.DefinitionError, match=option):
                create(**{option: value})
