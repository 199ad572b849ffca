"""The wheel's layout and its compiled module.

The repository's top-level packages become one package, ``tondo``.
"""

import os
import shutil
import subprocess
import sysconfig
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

_PLACES = {
    "tondo.py": "tondo/__init__.py",
    "app/__main__.py": "tondo/__main__.py",
    "app/short_names.pth": "tondo_short_names.pth",
    "app/py.typed": "tondo/py.typed",
}
_NATIVE = "features/native"


class WheelLayout(BuildHookInterface):  # type: ignore[type-arg]
    """Renames single files, and compiles the module that is in C.

    The wheel is for all platforms: on those that the module does not fit, Tondo works without it.
    """

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        """Prepares a wheel. An editable install imports ``tondo.py`` itself, so it has no names."""
        if version == "standard":
            build_data["force_include"].update(_PLACES)
        module = Path(self.root, f"{_NATIVE}.abi3.so")
        if _compile(Path(self.root, f"{_NATIVE}.c"), module):
            build_data["artifacts"].append(f"{_NATIVE}.abi3.so")
        else:
            module.unlink(missing_ok=True)  # an earlier build may not match the source
            self.app.display_warning("Nothing was compiled, so predictions will take longer.")


def _compile(source: Path, module: Path) -> bool:
    """Compiles a module for all versions of Python; false without a compiler or headers."""
    compiler = shutil.which(os.environ.get("CC", "cc"))
    headers = sysconfig.get_paths()["include"]
    if compiler is None or not Path(headers, "Python.h").exists():
        return False
    partial = module.with_suffix(f".{os.getpid()}")
    flags = ["-O3", "-shared", "-fPIC", f"-I{headers}"]
    if sysconfig.get_platform().startswith("macosx"):
        flags += ["-undefined", "dynamic_lookup"]
    if subprocess.run([compiler, *flags, "-o", partial, source, "-lm"], check=False).returncode:
        return False
    partial.replace(module)  # another process may have the old one open
    return True
