"""Requirements count as installed only if the child process will find them."""

from importlib.metadata import version

import pytest

from tondo.features.system import requirements
from tondo.features.system.requirements import install_requirements


@pytest.fixture(autouse=True)
def _packages_of_the_caller(tmp_path, monkeypatch):
    for name in ("local_only", "orjson"):
        folder = tmp_path / f"{name}-0.1.dist-info"
        folder.mkdir()
        (folder / "METADATA").write_text(f"Name: {name}\nVersion: 0.1\n")
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    monkeypatch.setattr(requirements, "_install", lambda pins, folder, owner: folder.mkdir())
    requirements._default_import_path.cache_clear()


@pytest.mark.parametrize("inherits_path", [False, True])
def test_a_package_that_only_the_caller_has_is_installed(tmp_path, monkeypatch, inherits_path):
    monkeypatch.syspath_prepend(tmp_path)
    for pin in ("local-only==0.1", "orjson==0.1"):
        assert install_requirements([pin], inherits_path=inherits_path) is not None


def test_another_version_matters_only_to_a_child_that_inherits_it():
    pins = [f"orjson=={version('orjson')}"]
    assert install_requirements(pins) is None
    assert install_requirements(pins, inherits_path=True) is not None
