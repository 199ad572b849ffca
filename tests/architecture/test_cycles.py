"""No import cycles, counting imports for types and inside functions."""

from __future__ import annotations

import tomllib
from collections import defaultdict
from collections.abc import Iterable
from fnmatch import fnmatchcase
from graphlib import CycleError, TopologicalSorter
from pathlib import Path
from typing import Any

import pytest

from tondo.features.system.lazy import exported_names

Import = tuple[str, str]
"""The importing module and the imported one, without ``tondo.``."""

PACKAGES = ("features", "genai_gateway", "serving", "training")
RECURSIVE_TYPES = [
    # `Expr` inherits its methods from the families of functions, and they return an `Expr`.
    ("features.language.functions.*", "features.language.expressions"),
    # An expression can contain an aggregation, which contains expressions.
    ("features.language.expressions", "features.language.aggregations"),
    ("features.language.expressions", "features.language.composition"),
    ("features.language.expressions", "features.language.feature_text"),
    # A model's steps get the model in their context, and so do their results.
    ("training.canvas", "training.dataset"),
    ("training.canvas", "training.scoring.evaluation"),
    ("training.canvas", "training.steps"),
    # A request names its handler, which gets the predictor, which reads the request.
    ("serving.inputs.call", "serving.predictor"),
    # A model has a recommender, which ranks with that model.
    ("serving.models.model", "serving.recommending.recommender"),
]
"""The imports that are allowed to close a cycle."""
AREAS = ("cluster", "data", "governance", "models", "monitoring", "projects", "serving")
COLLECTED_PARTS = [
    # The Python API and the control API collect a part from each subject, and also provide what
    # those parts build on.
    ("app.*.commands*", "app.client.*"),
    ("app.*.client", "app.client.*"),
    ("app.*.routes", "app.api.routing.*"),
    ("app.cluster.lifecycle.service.*", "app.api.*"),
    # The single writer applies the subjects' pure decisions inside its transaction.
    ("app.control.*", "app.*.policy.*"),
    ("app.control.*", "app.*.results.*"),
]


@pytest.fixture(scope="module")
def imports(modules: list[Any]) -> list[Import]:
    checked = [each for each in modules if each.room in PACKAGES]
    names = {each.name for each in checked}
    return [
        (module.name.removeprefix("tondo."), imported.removeprefix("tondo."))
        for module in checked
        for name in module.imported_names()
        if (imported := name if name in names else name.rpartition(".")[0]) in names
    ]


def without(imports: list[Import], patterns: list[Import]) -> list[Import]:
    for pattern in patterns:
        others = [each for each in imports if not all(map(fnmatchcase, each, pattern))]
        assert others != imports, f"{pattern} is no longer needed"
        imports = others
    return imports


def find_cycle(imports: Iterable[Import]) -> list[str]:
    dependencies = defaultdict(set)
    for importer, imported in imports:
        dependencies[importer].add(imported)
    try:
        TopologicalSorter(dependencies).prepare()
    except CycleError as error:
        return error.args[1][::-1]
    return []


def between_siblings(imports: Iterable[Import], package: str) -> Iterable[Import]:
    """Replaces both modules with the files or folders in which their paths first differ."""
    for pair in imports:
        paths = [name.split(".") for name in pair]
        depth = next((i for i, (a, b) in enumerate(zip(*paths, strict=False)) if a != b), 0)
        if depth and paths[0][0] == package:
            yield ".".join(paths[0][: depth + 1]), ".".join(paths[1][: depth + 1])


def test_modules_form_no_cycle(imports: list[Import]) -> None:
    assert find_cycle(without(imports, RECURSIVE_TYPES)) == []


def test_folders_of_features_form_no_cycle_at_any_depth(imports: list[Import]) -> None:
    assert find_cycle(between_siblings(without(imports, RECURSIVE_TYPES), "features")) == []


def folder_in_app(module: str) -> str:
    """Returns the subject, or the folder of the foundation."""
    parts = module.split(".")
    return ".".join(parts[1 : 3 if parts[1] in AREAS else 2])


@pytest.fixture(scope="module")
def app_imports(modules: list[Any]) -> list[Import]:
    """The imports between the folders of app, followed through the subjects' ``__init__.py``."""
    origins = {
        f"{module.name}.{name}": f"{origin}.{name}"
        for module in modules
        if module.path.endswith("/__init__.py")
        for name, origin in exported_names(module.text.encode(), module.name).items()
    }
    pairs = [
        (module.name.removeprefix("tondo."), origins.get(name, name).removeprefix("tondo."))
        for module in modules
        if module.name.startswith("tondo.app.")
        for name in module.imported_names()
        if name.startswith("tondo.app.")
    ]
    return [(a, b) for a, b in pairs if folder_in_app(a) != folder_in_app(b)]


def test_folders_of_app_form_no_cycle(app_imports: list[Import]) -> None:
    checked = without(app_imports, COLLECTED_PARTS)
    cycle = find_cycle((folder_in_app(a), folder_in_app(b)) for a, b in checked)
    assert not cycle, " -> ".join(cycle)


def test_policies_and_results_import_no_service(app_imports: list[Import]) -> None:
    pure = [(a, b) for a, b in app_imports if {"policy", "results"} & set(a.split("."))]
    assert pure
    assert [(a, b) for a, b in pure if "service" in b.split(".")] == []


def test_imports_for_types_follow_the_layers_of_features(root: Path, imports: list[Import]) -> None:
    settings = tomllib.loads((root / "pyproject.toml").read_text())["tool"]["importlinter"]
    (layers,) = (
        each["layers"]
        for each in settings["contracts"]
        if each.get("containers") == ["tondo.features"]
    )
    ranks = {f"features.{n}": rank for rank, names in enumerate(layers) for n in names.split(" | ")}
    pairs = {pair for pair in between_siblings(imports, "features") if pair[0] in ranks}
    assert [(a, b) for a, b in pairs if ranks[a] >= ranks[b]] == []
