"""The build hook that compiles the module in C."""

from __future__ import annotations

import runpy
import sys
from unittest.mock import Mock

import pytest

from tests.support.paths import ROOT

HOOK = ROOT / "hatch_build.py"


class HookInterface:
    """Stands in for Hatchling's base class, which is installed only during a build."""

    def __init__(self, root):
        self.root, self.app = root, Mock()


@pytest.mark.parametrize("compiler", ["cc", "no-such-compiler"])
def test_a_failed_build_removes_the_earlier_module(tmp_path, monkeypatch, compiler):
    """Otherwise tests would pass with code that is no longer the source's."""
    interface = Mock(BuildHookInterface=HookInterface)
    monkeypatch.setitem(sys.modules, "hatchling.builders.hooks.plugin.interface", interface)
    monkeypatch.setenv("CC", compiler)
    module = tmp_path / "features" / "native.abi3.so"
    module.parent.mkdir()
    module.write_text("an earlier build")
    module.with_name("csrc").mkdir()
    (module.parent / "csrc" / "module.c").write_text("int x = ;")

    hook = runpy.run_path(str(HOOK))["Layout"](tmp_path)
    hook.initialize("editable", {"artifacts": []})

    assert not module.exists()
    hook.app.display_warning.assert_called_once()
