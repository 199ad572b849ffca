"""Validates the data files and requirements that user code declares."""

from __future__ import annotations

import inspect
import os
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from importlib.metadata import PackageNotFoundError, version
from pathlib import Path
from typing import Any

from tondo.features.errors import DefinitionError
from tondo.features.user_code.bundles import MAX_BUNDLE_BYTES, MAX_BUNDLE_FILES
from tondo.features.user_code.specs import Files

_PACKAGE = re.compile(r"(?P<name>[A-Za-z0-9][\w.-]*)(?P<extras>\[[\w,.-]+\])?")
_PIN = re.compile(rf"{_PACKAGE.pattern}==(?P<version>\d[\w.+!-]*)")
_ignores_missing_files = ContextVar("ignores_missing_files", default=False)


def package_name(requirement: str) -> str:
    """Returns the normalized name of the package in a requirement."""
    match = _PACKAGE.match(requirement)
    return re.sub(r"[-_.]+", "-", match["name"]).lower() if match else "package"


def check_requirements(requirements: Sequence[str]) -> list[str]:
    """Returns normalized requirements. Raises DefinitionError unless each pins one version."""
    if not isinstance(requirements, list | tuple):
        raise DefinitionError("requirements= must be a list", 'Use requirements=["h3==4.3.1"].')
    pins, versions = [], dict[str, str]()
    for requirement in map(str, requirements):
        name, match = (
            package_name(requirement.strip()),
            _PIN.fullmatch(requirement.replace(" ", "")),
        )
        if match is None:
            raise DefinitionError(
                f"requirement {requirement!r} has no exact version, so training and serving could "
                "use different ones",
                f'Use "{installed_pin(name)}".',
            )
        if versions.setdefault(name, match["version"]) != match["version"]:
            raise DefinitionError(
                f"{name} is required in versions {versions[name]} and {match['version']}",
                "Use one version.",
            )
        pins.append(f"{name}{match['extras'] or ''}=={match['version']}")
    return pins


def installed_pin(package: str) -> str:
    """Returns a requirement for the installed version of a package, or with a placeholder."""
    try:
        return f"{package}=={version(package).partition('+')[0]}"
    except PackageNotFoundError:
        return f"{package}==VERSION"


@contextmanager
def ignore_missing_files() -> Iterator[None]:
    """Captures functions without their missing files. Do not apply or join the definitions."""
    token = _ignores_missing_files.set(True)
    try:
        yield
    finally:
        _ignores_missing_files.reset(token)


def collect_files(files: Files, function: Callable[..., Any]) -> dict[str, Path]:
    """Lists data files by their name in the bundle. Paths are relative to the function's file."""
    collected_files, total_bytes = dict[str, Path](), 0
    for name, path in _named_paths(files):
        path = _base_folder(function) / path
        members = list(_list_files(name, path))
        if not members and not _ignores_missing_files.get():
            raise DefinitionError(
                f"files=: {path} {'is empty' if path.is_dir() else 'not found'}",
                "Paths are relative to the file that defines the function.",
            )
        for member, file in members:
            if collected_files.setdefault(member, file) != file:
                raise DefinitionError(
                    f"files= has two files named {member}",
                    'Give them different names: files={"name": "path", …}.',
                )
            total_bytes += file.stat().st_size
        if total_bytes > MAX_BUNDLE_BYTES or len(collected_files) > MAX_BUNDLE_FILES:
            raise DefinitionError(
                f"files= is limited to {MAX_BUNDLE_BYTES / 1e9:g} GB in {MAX_BUNDLE_FILES:,} files",
                "List only the files that the code reads.",
            )
    return collected_files


def _named_paths(files: Files) -> Iterator[tuple[Path, Path]]:
    if not isinstance(files, list | tuple | Mapping):
        raise DefinitionError("files= must be a list", f"Use files=[{str(files)!r}].")
    pairs = files.items() if isinstance(files, Mapping) else ((file, file) for file in files)
    for key, value in pairs:
        name = Path(key).expanduser()
        is_outside = name.is_absolute() or ".." in name.parts
        yield (
            Path(os.path.basename(os.path.abspath(name))) if is_outside else name,
            Path(value).expanduser(),
        )


def _base_folder(function: Callable[..., Any]) -> Path:
    file = getattr(inspect.unwrap(function), "__globals__", {}).get("__file__")
    return Path(file).absolute().parent if file else Path.cwd()  # notebooks have no file


def _list_files(name: Path, path: Path) -> Iterator[tuple[str, Path]]:
    """Yields a file, or those in a folder except for hidden ones. Follows symbolic links."""
    if path.is_file():
        yield name.as_posix(), path
    elif path.is_dir():
        for child in sorted(path.iterdir()):
            is_cycle = child.is_symlink() and path.resolve().is_relative_to(child.resolve())
            if not (child.name.startswith(".") or child.name == "__pycache__" or is_cycle):
                yield from _list_files(name / child.name, child)
