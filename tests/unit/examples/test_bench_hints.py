"""A module's name is often not that of the package to install."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from tondo.app.errors import Unavailable
from tondo.examples.bench import registry


def test_the_hint_names_the_packages_of_the_missing_extra(monkeypatch):
    fail = Mock(side_effect=ModuleNotFoundError(name="sklearn"))
    monkeypatch.setattr(registry, "importlib", SimpleNamespace(import_module=fail))
    with pytest.raises(Unavailable) as refusal:
        registry.run_bench(None, "pipelines")
    assert "pip install 'skl2onnx" in refusal.value.hint
