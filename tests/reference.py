"""Writes docs/reference from help texts, settings, docstrings and OpenAPI: ``make docs``."""

from __future__ import annotations

import inspect
import re
import tempfile
from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path
from typing import Any

import typer
import yaml

import tondo
import tondo.features
import tondo.training
from tests.support.features.functions import EXAMPLE_COLUMNS, run_example
from tondo.app.api.application import build_app
from tondo.app.cli import app
from tondo.app.installation.compose import platform_at
from tondo.app.installation.settings import CONFIG_DIR
from tondo.features.findings.codes import NOTES, WARNINGS
from tondo.features.language.functions.registry import (
    FUNCTIONS,
    SCALARS,
    Function,
    Overload,
    format_usage,
)

FOLDER = Path(__file__).resolve().parents[1] / "docs" / "reference"
MARK = "<!-- The rest of this page is generated: make docs -->\n"
_SETTING = re.compile(r"( *)(\w+):(?: (.*?) +# (.*))?")


def page(name: str) -> str:
    """A page as it should be: its introduction, and what is generated."""
    introduction, mark, _ = (FOLDER / f"{name}.md").read_text().partition(MARK)
    return f"{introduction}{mark}\n" + "\n".join(PAGES[name]())


def _commands() -> Iterator[str]:
    root = typer.main.get_command(app)
    groups = {name: each for name, each in root.commands.items() if hasattr(each, "commands")}
    single = [(name, each) for name, each in root.commands.items() if name not in groups]
    yield _table("tondo", ("command", "effect"), (_command(*each) for each in single))
    for name, group in groups.items():
        yield _table(f"tondo {name}", ("command", "effect"), _inside(name, group))


def _inside(name: str, command: Any) -> Iterator[Sequence[str]]:
    if getattr(command, "invoke_without_command", True):
        yield _command(name, command)
    for word, inner in getattr(command, "commands", {}).items():
        yield from _inside(f"{name} {word}", inner)


def _command(name: str, command: Any) -> Sequence[str]:
    arguments = [each for each in command.params if each.param_type_name == "argument"]
    words = [(each.metavar or each.name.upper(), each.required) for each in arguments]
    usage = [word if is_required or "[" in word else f"[{word}]" for word, is_required in words]
    return f"`{' '.join([name, *usage])}`", _summary(command.help)


def _settings() -> Iterator[str]:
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
        yield _table(group, ("setting", "default", "meaning"), rows)


def _python() -> Iterator[str]:
    methods = [name for name in dir(tondo.Store) if not name.startswith("_")]
    methods = [name for name in methods if getattr(tondo.Store, name).__name__ == name]  # no alias
    for title, owner, names in (
        ("Store", tondo.Store, [name for name in methods if name != "with_stored_names"]),
        ("tondo.features", tondo.features, tondo.features.__all__),
        ("tondo.training", tondo.training, tondo.training.__all__),
    ):
        yield _table(title, ("name", "meaning"), (_callable(owner, name) for name in names))


def _callable(owner: Any, name: str) -> Sequence[str]:
    """Its required arguments; ``help()`` has the others."""
    thing = getattr(owner, name)
    if inspect.isclass(thing):
        return f"`{name}`", _summary(inspect.getdoc(thing))
    arguments = [p for p in inspect.signature(thing).parameters.values() if p.name != "self"]
    shown = [
        f"*{each.name}" if each.kind is each.VAR_POSITIONAL else each.name
        for each in arguments
        if each.default is each.empty and each.kind is not each.VAR_KEYWORD
    ]
    more = ["…"] if len(shown) < len(arguments) else []
    return f"`{name}({', '.join([*shown, *more])})`", _summary(inspect.getdoc(thing))


def _functions() -> Iterator[str]:
    columns = (
        (f"`{name}`", f"`{dtype}`", _result(run_example(name)))
        for name, (dtype, _) in EXAMPLE_COLUMNS.items()
    )
    yield _table("Columns in the examples", ("column", "type", "value"), columns)
    families: dict[str, list[Sequence[str]]] = {}
    for function in FUNCTIONS.values():
        if function.op == "try_cast":  # the row of cast() covers strict=False
            continue
        if function.symbol or not function.builder.__name__.startswith("_"):
            family = function.builder.__module__.rpartition(".")[2]
            families.setdefault(family.capitalize(), []).append(_function(function))
    for family, rows in sorted(families.items()):
        yield _table(family, ("function", "types", "meaning", "examples"), rows)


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
        _summary(text.replace("\n", " ")),
        "<br>".join(f"`{code}` is {_result(value)}" for code, value in function.examples.items()),
    )


def _signature(overload: Overload) -> str:
    types = ("scalar",) if overload.types == SCALARS else overload.types
    return f"`{overload.signature}`" + (f" (T: {', '.join(types)})" if types else "")


def _result(value: Any) -> str:
    return "null" if value is None else f"`{value!r}`"


def _routes() -> Iterator[str]:
    with tempfile.TemporaryDirectory() as home:
        paths = build_app(platform_at(Path(home))).openapi()["paths"]
    rows = (
        (
            f"`{method.upper()} {path.removeprefix('/api/v1')}`",
            route.get("x-role", ""),
            _summary(route["description"]),
        )
        for path, routes in paths.items()
        for method, route in routes.items()
        if path.startswith("/api/v1/")
    )
    yield _table("Routes", ("route", "role", "meaning"), rows)


def _metrics() -> Iterator[str]:
    sections = yaml.safe_load((CONFIG_DIR / "monitoring" / "metrics.yaml").read_text())
    for title, metrics in sections.items():
        rows = [(f"`ray_{name}`", ", ".join(m["by"]), m["says"]) for name, m in metrics.items()]
        yield _table(title, ("metric", "main labels", "meaning"), rows)


def _findings() -> Iterator[str]:
    for title, meanings in {**WARNINGS, "Notes": NOTES}.items():
        yield _table(
            title, ("code", "meaning"), [(f"`{code}`", text) for code, text in meanings.items()]
        )


def _summary(text: str | None) -> str:
    """The first paragraph as one line."""
    return " ".join((text or "").partition("\n\n")[0].replace("``", "`").split())


def _table(title: str, head: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    lines = [
        [cell.replace("|", "\\|") for cell in row] for row in (head, ["---"] * len(head), *rows)
    ]
    return f"## {title}\n\n" + "".join(f"| {' | '.join(cells)} |\n" for cells in lines)


PAGES: dict[str, Callable[[], Iterator[str]]] = {
    "commands": _commands,
    "control-api": _routes,
    "findings": _findings,
    "functions": _functions,
    "metrics": _metrics,
    "python": _python,
    "settings": _settings,
}

if __name__ == "__main__":
    for each in PAGES:
        (FOLDER / f"{each}.md").write_text(page(each))
