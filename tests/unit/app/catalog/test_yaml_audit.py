"""Every field of every resource and setting, written wrongly, is refused, reported or kept."""

from __future__ import annotations

import copy
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml

from tondo.app.catalog.resources import YAML_KINDS, make, read_yaml
from tondo.app.catalog.specs import readable_spec
from tondo.app.errors import BadInput, SettingsError
from tondo.app.installation.settings import load_settings
from tondo.app.projects.apply.service.loading.field_warnings import field_warnings

ARMS, PARTS = [{"name": "a"}, {"name": "b"}], [{"name": n, "model": "m"} for n in "ab"]
SMALLEST: dict[str, dict[str, Any]] = {
    "Adapter": {"family": "m", "base": "b"},
    "Chain": {"parts": PARTS, "weights": {"a": 1}},
    "Deployment": {"family": "m", "rollout": {}, "replicas": "own", "gpus": 1, "memory_gb": 1},
    "Experiment": {"model": "m", "arms": ARMS},
    "LanguageModel": {"model": "team/model"},
    "Monitor": {"family": "m"},
    "Project": {"members": {"ann": "owner"}, "shared": ["v"]},
    "Quota": {"given": "p", "views": 1, "sources": 1},
    "Rule": {"given": "m", "when": "version", "labels": {"team": "a"}},
    "Schedule": {"family": "m", "cron": "0 3 * * *", "settings": {"a": 1}},
}
MEANINGS: dict[str, tuple[Any, ...]] = {
    "": ("", None),
    "0": (0, 0.0, False, "0"),
    "1": (1, 1.0, True, "1"),
    "2.5": (2.5, "2.5"),
    "false": (False, "false", "off"),
    "true": (True, "true", "on"),
    "NO": ("NO", False, "off"),
    "010": ("010", 10, 10.0),
    "word": ("word",),
    "[]": ([], ""),
    "[word]": (["word"], "word"),
    "{word: word}": ({"word": "word"},),
}
"""Each text, and the values that say the same."""
FieldPath = tuple[Any, ...]


def fields(data: Any, path: FieldPath = ()) -> Iterator[FieldPath]:
    """The paths of all fields and items, at any depth."""
    items = data.items() if isinstance(data, dict) else ()
    for key, value in enumerate(data) if isinstance(data, list) else items:
        yield (*path, key)
        yield from fields(value, (*path, key))


def value_at(data: Any, path: FieldPath) -> Any:
    """The value at a path; 0 for a field that a spec omits because it is 0."""
    for key in path:
        data = data.get(key, 0) if isinstance(data, dict) else data[key]
    return data


def variants(data: Any, path: FieldPath) -> Iterator[tuple[str, tuple[Any, ...]]]:
    """YAML texts with one field changed, each with the values that it may silently give."""
    marked = copy.deepcopy(data)
    original, value_at(marked, path[:-1])[path[-1]] = value_at(data, path), "MARK"
    text = yaml.safe_dump(marked)
    for written, meanings in MEANINGS.items():
        yield text.replace("MARK", written), meanings
    if isinstance(path[-1], str):
        start = next(line for line in text.splitlines() if "MARK" in line).partition(path[-1])[0]
        yield text.replace("MARK", f"1\n{' ' * len(start)}{path[-1]}: 2"), ()
        if path[-2:-1] not in [("weights",), ("members",), ("labels",), ("settings",)]:
            for value in (
                "",
                "1"
                if original is None
                else yaml.safe_dump([original], default_flow_style=True).strip()[1:-1],
            ):
                yield text.replace(f"{path[-1]}: MARK", f"{path[-1]}x: {value}"), ()


def is_among(value: Any, meanings: tuple[Any, ...]) -> bool:
    """Whether it equals one of them in type too, because ``False == 0``."""
    return any(
        value == each
        and isinstance(value, type(each))
        and isinstance(value, bool) == isinstance(each, bool)
        for each in meanings
    )


@pytest.mark.thorough
@pytest.mark.parametrize("kind", YAML_KINDS)
def test_no_field_of_a_resource_is_silently_misread(kind: str, tmp_path: Path) -> None:
    """Misspelt, blank, repeated, or with a value of each type."""
    spec = readable_spec(kind, make(kind, "x", SMALLEST[kind]).spec)
    document = {"apiVersion": "tondo/v1", "kind": kind, "metadata": {"name": "x"}, "spec": spec}
    file, misread, accepted = tmp_path / "x.yaml", [], 0
    file.write_text(yaml.safe_dump(document))
    assert not [*field_warnings(read_yaml(file.read_text(), str(file)))]
    for path in fields(spec):
        for text, meanings in variants(document, ("spec", *path)):
            file.write_text(text)
            try:
                resources = read_yaml(text, str(file))
            except BadInput:
                continue
            accepted += 1
            is_reported = any(str(path[-1]) in str(line) for line in field_warnings(resources))
            if not (is_reported or is_among(value_at(resources[0].spec, path), meanings)):
                misread.append((path, meanings, value_at(resources[0].spec, path)))
    assert accepted > 10
    assert not misread


@pytest.mark.thorough
def test_no_setting_is_silently_misread(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    """Misspelt, blank, repeated, or with a value of each type."""
    defaults = load_settings(environ={}).model_dump(mode="json", exclude={"home"})
    file, misread = tmp_path / "settings.yaml", []
    for group, name in (path for path in fields(defaults) if len(path) == 2):
        for text, meanings in variants({group: {name: defaults[group][name]}}, (group, name)):
            file.write_text(text)
            caplog.clear()
            try:
                value = load_settings(file, {}).model_dump(mode="json")[group][name]
            except SettingsError:
                continue
            if not (f"{group}.{name}" in caplog.text or is_among(value, meanings)):
                misread.append((text, value))
    assert not misread
