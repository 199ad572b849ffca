"""The pages that are only tables: settings, functions, routes, metrics and findings."""

from __future__ import annotations

import inspect
import re
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

import yaml

from tests.reference.markdown import summary, table
from tests.support.features.functions import EXAMPLE_COLUMNS, run_example
from tondo.app.api.application import build_app
from tondo.app.installation.compose import platform_at
from tondo.app.installation.settings import CONFIG_DIR
from tondo.features.findings.codes import NOTES, PROOFS, WARNINGS
from tondo.features.language.functions.registry import (
    FUNCTIONS,
    SCALARS,
    Function,
    Overload,
    format_usage,
)

_SETTING = re.compile(r"( *)(\w+):(?: (.*?) +# (.*))?")


def settings() -> Iterator[str]:
    groups: dict[str, list[Sequence[str]]] = {}
    for line in (CONFIG_DIR / "base.yaml").read_text().splitlines():
        if not line or line.startswith("#"):
            continue
        setting = _SETTING.fullmatch(line)
        assert setting, f"this setting has no comment: {line}"
        indent, name, default, meaning = setting.groups()
        if not indent:
            rows = groups[name] = []
        if default:
            rows.append((f"`{name}`", "" if default == '""' else f"`{default}`", meaning))
    for group, rows in groups.items():
        yield table(group, ("setting", "default", "meaning"), rows)


def functions() -> Iterator[str]:
    columns = (
        (f"`{name}`", f"`{dtype}`", _result(run_example(name)))
        for name, (dtype, _) in EXAMPLE_COLUMNS.items()
    )
    yield table("Columns in the examples", ("column", "type", "value"), columns)
    families: dict[str, list[Sequence[str]]] = {}
    for function in FUNCTIONS.values():
        if function.op == "try_cast":  # the row of cast() covers strict=False
            continue
        if function.symbol or not function.builder.__name__.startswith("_"):
            family = function.builder.__module__.rpartition(".")[2]
            families.setdefault(family.capitalize(), []).append(_function(function))
    for family, rows in sorted(families.items()):
        yield table(family, ("function", "types", "meaning", "examples"), rows)


def _function(function: Function) -> Sequence[str]:
    usage = "." * ("." in function.builder.__qualname__) + format_usage(function.builder)
    text, _, arguments = (inspect.getdoc(function.builder) or "").partition("Args:")
    text += re.sub(r"(?m)^    (\w+):", r"`\1`:", arguments)
    overloads = function.overloads
    if function.op == "lookup":  # its stored form takes the position of the key
        overloads = ()
    if function.name == "cast":  # those of lists repeat those of scalars
        overloads = tuple(each for each in overloads if "<" not in each.signature)
    return (
        f"`{function.symbol or usage.replace('=Ellipsis', '=…')}`",
        "<br>".join(map(_signature, overloads)),
        summary(text.replace("\n", " ")),
        "<br>".join(f"`{code}` is {_result(value)}" for code, value in function.examples.items()),
    )


def _signature(overload: Overload) -> str:
    types = ("scalar",) if overload.types == SCALARS else overload.types
    return f"`{overload.signature}`" + (f" (T: {', '.join(types)})" if types else "")


def _result(value: Any) -> str:
    return "null" if value is None else f"`{value!r}`"


def routes() -> Iterator[str]:
    with tempfile.TemporaryDirectory() as home:
        paths = build_app(platform_at(Path(home))).openapi()["paths"]
    rows = (
        (
            f"`{method.upper()} {path.removeprefix('/api/v1')}`",
            route.get("x-role", ""),
            summary(route["description"]),
        )
        for path, routes in paths.items()
        for method, route in routes.items()
        if path.startswith("/api/v1/")
    )
    yield table("Routes", ("route", "role", "meaning"), rows)


def metrics() -> Iterator[str]:
    sections = yaml.safe_load((CONFIG_DIR / "monitoring" / "metrics.yaml").read_text())
    for title, metrics in sections.items():
        rows = [(f"`ray_{name}`", ", ".join(m["by"]), m["says"]) for name, m in metrics.items()]
        yield table(title, ("metric", "main labels", "meaning"), rows)


def findings() -> Iterator[str]:
    for title, meanings in {**WARNINGS, "Notes": NOTES}.items():
        yield table(
            title,
            ("code", "meaning"),
            [(f"`{code}`" + " †" * (code in PROOFS), text) for code, text in meanings.items()],
        )
