"""Builds function specs from source text, for tests of the processes that run them."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from textwrap import dedent
from typing import Any

import pytest

from tondo.features.user_code.bundles import Bundle, build_manifest
from tondo.features.user_code.locations import remember_bundle
from tondo.features.user_code.process_cache import current_cache
from tondo.features.user_code.specs import FunctionSpec, Parameter, ResultField

_IMPORTS = {
    "np.": "import numpy as np",
    "pd.": "import pandas as pd",
    "pa.": "import pyarrow as pa",
    "dt.": "import datetime as dt",
    **{
        f"{name}.": f"import {name}"
        for name in ("functools", "logging", "os", "random", "socket", "subprocess", "sys", "time")
    },
}


def spec_from_source(
    source: str,
    returns: str | Mapping[str, str] = "int",
    container: Any = "value",
    *,
    parameters: Sequence[str] = ("x",),
    is_nullable: bool = False,
    **limits: Any,
) -> FunctionSpec:
    """``source`` is an expression, or defines ``run`` and maybe ``load``. Imports are added."""
    if "def run(" not in source:
        source = f"state = []\ndef run({', '.join(parameters)}):\n    return {source}"
    imports = [statement for usage, statement in _IMPORTS.items() if usage in source]
    code = {"sample.py": "\n".join([*imports, dedent(source)])}
    load = "sample:load" if "def load(" in source else None
    bundle = Bundle(build_manifest("sample:run", load, (), code, {}), code, {})
    remember_bundle(bundle)
    fields = {"": returns} if isinstance(returns, str) else returns
    return FunctionSpec(
        "sample",
        bundle.digest,
        tuple(Parameter(name, "", is_nullable, container) for name in parameters),
        tuple(ResultField(*field) for field in fields.items()),
        is_batch=container != "value",
        **limits,
    )


@contextmanager
def temporary_functions(folder: Path) -> Iterator[None]:
    """Unpacks bundles into a folder, and ends their processes afterwards."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("XDG_CACHE_HOME", str(folder))
        yield
        current_cache().close()
