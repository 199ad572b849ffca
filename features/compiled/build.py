"""Compiles the modules whose first line is ``# compiled with mypyc`` or ``# compiled with Cython``.

Run as a script, it updates a clone. Builds are kept in ``build/`` by the digest of their inputs.
"""

from __future__ import annotations

import contextlib
import hashlib
import os
import runpy
import shutil
import sysconfig
from collections.abc import Callable
from importlib.metadata import version
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

_PACKAGES = ("features", "serving", "training")
_FLAGS = [
    "-O3",
    "-g0",
    "-ffp-contract=off",  # on Arm, fused operations would round unlike the interpreter's
    "-fno-semantic-interposition",  # so that small functions are inlined
]
_SUFFIX = sysconfig.get_config_var("EXT_SUFFIX")


def compile_modules(root: Path, folder: Path) -> None:
    """Replaces the contents of ``folder`` with the compiled modules of the tree at ``root``."""
    runtime, lines = runpy.run_path(str(root / "features/compiled/__init__.py")), []
    with TemporaryDirectory(dir=folder.parent) as scratch:
        result = Path(scratch, "new")
        result.mkdir()
        for compiler, translate in _TRANSLATORS.items():
            sources = _find_sources(root, compiler)
            # mypyc's modules call each other directly, so they are built together.
            for unit in [sources] if compiler == "mypyc" else [[each] for each in sources]:
                build = _cached_build(root, unit, compiler, translate)
                shutil.copytree(build, result, dirs_exist_ok=True)
            lines += [f"{runtime['checksum'](root / each)} {each}\n" for each in sources]
        (result / runtime["CHECKSUMS"]).write_text("".join(lines))
        if folder.exists():  # a process may have its files open, so they must not be overwritten
            folder.rename(Path(scratch, "old"))
        result.rename(folder)


def _find_sources(root: Path, compiler: str) -> list[Path]:
    marker = f"# compiled with {compiler}\n".encode()
    files = (file for package in _PACKAGES for file in (root / package).rglob("*.py"))
    return sorted(each.relative_to(root) for each in files if each.read_bytes().startswith(marker))


def _cached_build(
    root: Path, sources: list[Path], compiler: str, translate: Callable[[list[str]], list[Any]]
) -> Path:
    contents = {source: (root / source).read_bytes() for source in sources}
    tools = [
        version("mypy" if compiler == "mypyc" else compiler),
        _SUFFIX,
        sysconfig.get_platform(),
    ]
    settings = [Path(__file__).read_bytes(), *map(os.environ.get, ("CC", "CFLAGS"))]
    digest = hashlib.sha256(repr([contents, tools, settings]).encode()).hexdigest()[:16]
    build = root / "build" / f"{compiler}-{digest}"
    if not build.exists():
        build.parent.mkdir(exist_ok=True)
        with TemporaryDirectory(dir=build.parent) as scratch, contextlib.chdir(scratch):
            _build_extensions(translate(_copy_sources(contents)), Path("flat"))
            with contextlib.suppress(OSError):  # another process has built the same
                Path("flat").rename(build)
    return build


def _copy_sources(contents: dict[Path, bytes]) -> list[str]:
    """Writes a package without the other modules, which would take minutes to analyze."""
    for source, content in contents.items():
        (file := "tondo" / source).parent.mkdir(parents=True, exist_ok=True)
        file.write_bytes(content)
        for package in file.parents[:-1]:
            (package / "__init__.py").touch()
    return [str("tondo" / source) for source in contents]


def _build_extensions(extensions: list[Any], folder: Path) -> None:
    from setuptools import Distribution  # type: ignore[import-untyped]

    for extension in extensions:
        extension.extra_compile_args = [*extension.extra_compile_args, *_FLAGS]
    distribution = Distribution({"ext_modules": extensions})
    command = distribution.get_command_obj("build_ext")
    command.build_lib = "lib"
    distribution.run_command("build_ext")
    folder.mkdir()
    for file in Path("lib").rglob(f"*{_SUFFIX}"):
        file.rename(folder / ".".join(file.parts[1:]))


def _with_mypyc(files: list[str]) -> list[Any]:
    from mypyc.build import mypycify

    # Names from the other modules have the type Any here. `make check` knows their types.
    options = ["--config-file=", "--no-site-packages", "--ignore-missing-imports"]
    options.append("--disable-error-code=attr-defined")
    return mypycify([*options, *files], group_name="tondo.features.hot_paths")


def _with_cython(files: list[str]) -> list[Any]:
    from Cython.Build import cythonize

    extensions: list[Any] = cythonize(files, quiet=True)  # type: ignore[no-untyped-call]
    return extensions


_TRANSLATORS = {"mypyc": _with_mypyc, "Cython": _with_cython}

if __name__ == "__main__":
    clone = Path(__file__).resolve().parents[2]
    compile_modules(clone, clone / "features/extensions")
