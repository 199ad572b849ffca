"""Names, docstrings and doors: what keeps the code easy to read."""

from __future__ import annotations

import ast
import importlib
from pathlib import Path
from typing import Any

import pytest

ROOMS = ("actors", "app", "features", "genai_gateway", "serving", "training")
NAMELESS = {"base", "common", "core", "helper", "helpers", "manager", "misc", "util", "utils"}


def test_names_say_something(all_modules: list[Any]) -> None:
    """No module or folder is called utils, common, core, helpers or manager."""
    named = {module.path: set(module.name.split(".")) for module in all_modules}
    assert [path for path, parts in named.items() if parts & NAMELESS] == []


def test_every_module_says_what_it_is_for(all_modules: list[Any]) -> None:
    """Every module that has code begins with a docstring."""
    silent = [m.path for m in all_modules if m.text.strip() and not ast.get_docstring(m.tree)]
    assert silent == []


def test_public_names_are_documented(all_modules: list[Any]) -> None:
    """Every public class, function and method says in a docstring what it promises."""
    assert [name for module in all_modules for name in _undocumented(module)] == []


def test_doors_are_sorted_and_keep_their_word(modules: list[Any]) -> None:
    """Every name in an ``__all__`` exists, and they stand in order."""
    for module in modules:
        names = _all_of(module.tree)
        if names is None:
            continue
        assert names == sorted(names, key=_shelf), module.path
        door = importlib.import_module(module.name)
        assert [name for name in names if not hasattr(door, name)] == [], module.path


@pytest.mark.parametrize("room", ROOMS)
def test_the_page_about_a_room_is_one_screen(root: Path, room: str) -> None:
    """A room's README has at most 70 lines, and each file that it names exists."""
    text = (root / room / "README.md").read_text()
    assert text.count("\n") <= 70
    rows = [line for line in text.splitlines() if line.startswith("| `")]
    files = [name for row in rows for name in row.split("|")[1].split("`")[1::2]]
    assert [name for name in files if not list((root / room).glob(name))] == []


def test_no_test_file_is_imported(test_modules: list[Any]) -> None:
    imports = [(module.path, name) for module in test_modules for name in module.imports()]
    shared = [each for each in imports if each[1].startswith("tests.") and ".test_" in each[1]]
    assert shared == [], "Move the shared code to tests/support/."


def test_unit_tests_mirror_the_source(root: Path) -> None:
    unit = root / "tests" / "unit"
    folders = {file.parent.relative_to(unit) for file in unit.rglob("test_*.py")}
    assert [folder for folder in folders if not (root / folder).is_dir()] == []


def test_nested_properties_are_marked(test_modules: list[Any]) -> None:
    """Hypothesis marks only tests that have ``@given`` themselves, and fuzzing needs the mark."""
    for module in test_modules:
        decorators = [
            (function.name, ast.unparse(decorator))
            for function in module.functions()
            for decorator in function.decorator_list
        ]
        if any(text.startswith("given(") and name[:5] != "test_" for name, text in decorators):
            assert "pytest.mark.hypothesis" in [text for _, text in decorators], module.path


def test_no_unit_test_starts_ray(test_modules: list[Any]) -> None:
    """Only integration tests and scenarios import Ray or ask for the shared cluster."""
    kinds = ("tests/unit/", "tests/properties/", "tests/contracts/", "tests/architecture/")
    guilty = [
        module.path
        for module in test_modules
        if module.path.startswith(kinds)
        and ("ray" in {name.split(".")[0] for name in module.imports()} or _asks_for_ray(module))
    ]
    assert guilty == []


def test_every_folder_is_a_package(modules: list[Any]) -> None:
    """A folder without ``__init__.py`` would be invisible to the import contracts."""
    paths = {Path(module.path) for module in modules}
    assert sorted(p.as_posix() for p in paths if p.with_name("__init__.py") not in paths) == []


def test_configs_are_data(root: Path) -> None:
    """The folder of settings holds no Python."""
    assert list((root / "configs").rglob("*.py")) == []
    assert list((root / "configs").glob("*.yaml"))


def _asks_for_ray(module: Any) -> bool:
    return any(
        argument.arg == "ray_session"
        for function in module.functions()
        for argument in function.args.args
    )


def _shelf(name: str) -> tuple[int, str]:
    """Constants first, then classes, then functions, each by name: the order that ruff keeps."""
    return (0 if name.isupper() else 1 if name[0].isupper() else 2), name


def _all_of(tree: ast.Module) -> list[str] | None:
    for node in tree.body:
        targets = (
            node.targets
            if isinstance(node, ast.Assign)
            else [node.target]
            if isinstance(node, ast.AnnAssign)
            else []
        )
        if any(isinstance(target, ast.Name) and target.id == "__all__" for target in targets):
            return list(ast.literal_eval(node.value))  # type: ignore[union-attr, arg-type]
    return None


def _undocumented(module: Any) -> list[str]:
    found: list[str] = []
    for node in _public(module.tree.body):
        if ast.get_docstring(node) is None:
            found.append(f"{module.path}:{node.name}")
        if isinstance(node, ast.ClassDef):
            found += [
                f"{module.path}:{node.name}.{method.name}"
                for method in _public(node.body)
                if ast.get_docstring(method) is None and not _overrides(node, method)
            ]
    return found


def _public(body: list[ast.stmt]) -> list[Any]:
    kinds = (ast.ClassDef, ast.FunctionDef, ast.AsyncFunctionDef)
    named = [node for node in body if isinstance(node, kinds) and not node.name.startswith("_")]
    return [node for node in named if "overload" not in map(ast.unparse, node.decorator_list)]


def _overrides(owner: ast.ClassDef, method: Any) -> bool:
    """A method of a class with bases may have its promise in the port that it keeps."""
    return bool(owner.bases) or owner.name.startswith("_")
