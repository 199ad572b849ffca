"""The build of the compiled modules, and the check that they match their sources."""

from __future__ import annotations

import runpy
import sys
from importlib.machinery import EXTENSION_SUFFIXES
from unittest.mock import Mock

import pytest

from tests.support.paths import ROOT
from tondo.features.algebra import kinds
from tondo.features.compiled import CHECKSUMS, CompiledFinder, checksum, is_compiled
from tondo.training.package import kernels


class HookInterface:
    """Stands in for Hatchling's base class, which is installed only during a build."""

    def __init__(self, root):
        self.root = root


@pytest.fixture
def hook(tmp_path, monkeypatch):
    interface = Mock(BuildHookInterface=HookInterface)
    monkeypatch.setitem(sys.modules, "hatchling.builders.hooks.plugin.interface", interface)
    (tmp_path / "features/extensions").mkdir(parents=True)
    return runpy.run_path(str(ROOT / "hatch_build.py"))["Layout"](tmp_path)


def test_the_tests_run_the_compiled_modules():
    assert is_compiled(), "Run make setup."
    assert all(each.__file__.endswith(EXTENSION_SUFFIXES[0]) for each in (kinds, kernels))


def test_a_build_without_a_compiler_fails_with_a_hint(hook, monkeypatch):
    monkeypatch.setenv("CC", "no-such-compiler")
    with pytest.raises(SystemExit, match="set CC=none"):
        hook.initialize("editable", {})


def test_an_interpreted_build_removes_the_earlier_modules(hook, tmp_path, monkeypatch):
    monkeypatch.setenv("CC", "none")
    hook.initialize("editable", {})
    assert not (tmp_path / "features/extensions").exists()


@pytest.mark.parametrize("change", ["none", "edit", "removal"])
def test_no_module_is_compiled_once_any_source_has_changed(tmp_path, change):
    for name in "ab":
        (tmp_path / f"{name}.py").write_text("x = 1")
        (tmp_path / f"tondo.{name}{EXTENSION_SUFFIXES[0]}").touch()
    lines = (f"{checksum(tmp_path / f'{name}.py')} {name}.py\n" for name in "ab")
    (tmp_path / CHECKSUMS).write_text("".join(lines))
    if change == "edit":
        (tmp_path / "b.py").write_text("x = 2")
    elif change == "removal":
        (tmp_path / "b.py").unlink()
    finder = CompiledFinder(str(tmp_path), str(tmp_path))
    assert (finder.find_spec("tondo.a") is not None) == (change == "none")
    assert finder.find_spec("tondo.c") is None
