"""Captures a function, with everything that it uses, as source text.

Only what the function can reach is included, so other edits to its file keep its digest.
"""

from __future__ import annotations

import inspect
import os
import sys
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any

from tondo.features.errors import DefinitionError
from tondo.features.user_code.bundles import CODE, FILES, MAX_CODE_BYTES, Bundle, build_manifest
from tondo.features.user_code.capture.imports import project_modules
from tondo.features.user_code.capture.module_writer import ModuleWriter
from tondo.features.user_code.capture.originals import Original, remember_original
from tondo.features.user_code.capture.resources import check_requirements, collect_files
from tondo.features.user_code.capture.values import LOAD_HINT
from tondo.features.user_code.locations import remember_bundle
from tondo.features.user_code.specs import Files

_MODULE = "captured_code"


def capture(
    function: Callable[..., Any],
    *,
    load: Callable[..., Any] | None = None,
    files: Files = (),
    requirements: Sequence[str] = (),
    constants: Mapping[str, Any] | None = None,
    allows_tondo: bool = False,
) -> Bundle:
    """Builds a function's bundle. Raises DefinitionError if something cannot be captured.

    ``constants`` are fixed arguments by name. The entry point takes the others by position.
    ``allows_tondo`` is for code that runs in a job, where Tondo can be imported.
    """
    build = partial(_build, function, load, files, requirements, constants, allows_tondo)
    bundle = build()
    original = Original(
        function,
        load,
        constants or {},
        capture_again=build,
        import_path=[*map(os.path.abspath, sys.path)],
        modules=project_modules(),
    )
    remember_bundle(bundle)
    remember_original(bundle.digest, original)
    return bundle


def read_bundle(
    folder: Path, *, entry: str, load: str | None = None, requirements: Sequence[str] = ()
) -> Bundle:
    """Reads code that is already captured from ``code/`` and ``files/`` in a folder.

    Projects that Tondo wrote call this, so its name and arguments must not change.
    """
    code = {
        file.relative_to(folder / CODE).as_posix(): file.read_text(encoding="utf-8")
        for file in sorted((folder / CODE).rglob("*.py"))
    }
    paths = filter(Path.is_file, sorted((folder / FILES).rglob("*")))
    files = {file.relative_to(folder / FILES).as_posix(): file for file in paths}
    manifest = build_manifest(entry, load, check_requirements(requirements), code, files)
    remember_bundle(bundle := Bundle(manifest, code, files))
    return bundle


def _build(
    function: Callable[..., Any],
    load: Callable[..., Any] | None,
    files: Files,
    requirements: Sequence[str],
    constants: Mapping[str, Any] | None,
    allows_tondo: bool,
) -> Bundle:
    writer = ModuleWriter(allows_tondo=allows_tondo)
    entry = writer.reference(function)
    parameters = inspect.signature(function).parameters.values()
    if constants is not None and (constants or any(p.kind is p.KEYWORD_ONLY for p in parameters)):
        entry = writer.add_adapter(entry, parameters, constants)
    load_entry = None if load is None else f"{_MODULE}:{writer.reference(load)}"
    code = {f"{_MODULE}.py": writer.finish(), **writer.imports.project_modules}
    if sum(len(text.encode()) for text in code.values()) > MAX_CODE_BYTES:
        raise DefinitionError(
            f"its code and constants exceed the limit of {MAX_CODE_BYTES / 1e6:g} MB", LOAD_HINT
        )
    data_files = collect_files(files, function)
    pins = check_requirements([*check_requirements(requirements), *writer.requirements])
    manifest = build_manifest(f"{_MODULE}:{entry}", load_entry, pins, code, data_files)
    return Bundle(manifest, code, data_files)
