"""The layout, version and compiled modules of Tondo's distributions.

The repository's top-level packages become one package, ``tondo``.
"""

import ast
import os
import platform
import runpy
import shlex
import shutil
import sys
import sysconfig
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

_ROOT = Path(__file__).resolve().parent
_PLACES = {
    "tondo.py": "tondo/__init__.py",
    "app/__main__.py": "tondo/__main__.py",
    "app/py.typed": "tondo/py.typed",
    "requirements-dev.lock": "tondo/requirements-dev.lock",  # the constraints of images
}
_VERSION_FILE = "app/version.txt"
_EXTENSIONS = "features/extensions"
_OLDEST_MACOS = "11.0"
_exported_names = runpy.run_path(str(_ROOT / "features/system/lazy.py"))["exported_names"]


class Layout(BuildHookInterface):  # type: ignore[type-arg]
    """Adds the files that are renamed or generated."""

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        """Prepares an editable install, a source distribution, the client's wheel or Tondo's."""
        if version == "editable":  # it imports tondo.py itself, and asks Git for its version
            _compile_modules(Path(self.root), Path(self.root, _EXTENSIONS))
            return
        self._scratch = TemporaryDirectory()
        folder, files = Path(self._scratch.name), build_data["force_include"]
        prefix = "" if self.target_name == "sdist" else "tondo/"
        if "modules" in self.config or not (_ROOT / _VERSION_FILE).exists():
            (folder / "version").write_text(f"{self.metadata.version}\n")
            files[str(folder / "version")] = prefix + _VERSION_FILE
        if "modules" in self.config:
            for file in _with_imports(self.config["modules"]):
                files[str(file)] = prefix + file.relative_to(_ROOT).as_posix()
        elif self.target_name == "wheel":
            files.update(_PLACES)
            if _compile_modules(Path(self.root), folder / "extensions"):
                files[str(folder / "extensions")] = prefix + _EXTENSIONS
                python = f"cp{sysconfig.get_config_var('py_version_nodot')}"
                build_data.update(pure_python=False, tag=f"{python}-{python}-{_platform_tag()}")


def _compile_modules(root: Path, folder: Path) -> bool:
    """Compiles the hot paths into ``folder``, unless ``CC=none``. Exits if that is impossible."""
    compiler = shlex.split(os.environ.get("CC") or sysconfig.get_config_var("CC"))[0]
    if compiler == "none":
        shutil.rmtree(folder, ignore_errors=True)
        return False
    if not (shutil.which(compiler) and Path(sysconfig.get_path("include"), "Python.h").exists()):
        raise SystemExit(
            f"Building Tondo needs a C compiler ({compiler}) and Python's headers.\n"
            "Hint: install both. For a build with much slower predictions, set CC=none."
        )
    if sys.platform == "darwin":
        os.environ.setdefault("MACOSX_DEPLOYMENT_TARGET", _OLDEST_MACOS)
    runpy.run_path(str(_ROOT / "features/compiled/build.py"))["compile_modules"](root, folder)
    return True


def _platform_tag() -> str:
    """The platform that was compiled for. On a Mac, Python's own may cover two architectures."""
    mac = f"macosx-{_OLDEST_MACOS}-{platform.machine()}"
    name = mac if sys.platform == "darwin" else sysconfig.get_platform()
    return name.replace("-", "_").replace(".", "_")


def _with_imports(patterns: list[str]) -> list[Path]:
    """Returns the matching source files, and all that importing them imports from Tondo."""
    pending = [file for pattern in patterns for file in _ROOT.glob(pattern)]
    files: set[Path] = set()
    while pending:
        if (file := pending.pop()) not in files and file.is_file():
            files.add(file)
            pending += (_ROOT / each / "__init__.py" for each in file.relative_to(_ROOT).parents)
            for name in _imported_names(file):
                path = _ROOT.joinpath(*name.split(".")[1:])
                pending += (path.with_suffix(".py"), path / "__init__.py")
    return sorted(files)


def _imported_names(file: Path) -> Iterator[str]:
    for node in ast.parse(file.read_bytes()).body:
        if isinstance(node, ast.ImportFrom) and node.module and node.module.startswith("tondo."):
            yield node.module
            # Classes are left out, or a file system that ignores case would find their modules.
            yield from (f"{node.module}.{each.name}" for each in node.names if each.name.islower())
            package = _ROOT.joinpath(*node.module.split(".")[1:], "__init__.py")
            if package.is_file():
                lazy = _exported_names(package.read_bytes(), node.module)
                yield from (lazy[each.name] for each in node.names if each.name in lazy)
