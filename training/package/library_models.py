"""Loads a package's model as an object of the library that runs it, for users to examine."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Any

from tondo.features.errors import BadInput
from tondo.training.package.columns import input_names
from tondo.training.package.contributions import tree_library
from tondo.training.package.package import Package
from tondo.training.package.partitions import PartitionFiles
from tondo.training.package.runtimes import FILES, temporary_model


def library_input_names(package: Package) -> list[str]:
    """Returns the matrix's column names, without the characters that tree libraries reject."""
    names = [
        re.sub(r"\W", "_", name.removesuffix("]")) for name in input_names(package.manifest.columns)
    ]
    return names if len({*names}) == len(names) else [f"{n}_{k}" for k, n in enumerate(names)]


def load_library_model(package: Package) -> Any:
    """Loads the model into memory. Raises BadInput if that would run the package's code."""
    framework = package.manifest.framework
    path = package.path / FILES[framework]
    if library := tree_library(package):
        load = partial(library.load_booster, input_names=library_input_names(package))
        if package.manifest.partition_column:
            return dict([(None, load(path)), *_load_partitions(package, load)])
        return load(path)
    if framework == "torch":
        from tondo.training.package.runtimes.torch import load_module

        return load_module(path)
    if framework == "onnx":
        from tondo.training.package.runtimes.onnx import load_session

        return load_session(path)
    raise BadInput(
        f"the model of {package.manifest.family} is stored as Python code or a pickle, which is "
        "only loaded in a process of its own",
        "To score rows with it, use store.predict_rows(run, rows).",
    )


def _load_partitions(package: Package, load: Callable[[Path], Any]) -> Iterator[tuple[str, Any]]:
    manifest = package.manifest
    values = next(
        c.categories or () for c in manifest.columns if c.name == manifest.partition_column
    )
    with closing(PartitionFiles(package.path)) as files:
        for code in files:
            content = files.read(code, FILES[manifest.framework])
            with temporary_model(manifest.framework, content) as file:
                yield values[code], load(file)
