"""Maps optional modules to the package extras that install them.

Hints name the libraries and never ``tondo[extra]``, which an installer might look up on an index
where that name is not ours.
"""

from __future__ import annotations

import re
import shlex
from importlib.util import find_spec

EXTRA_BY_MODULE = {
    "a2wsgi": "mlflow",
    "adbc_driver_manager": "postgres",
    "adbc_driver_postgresql": "postgres",
    "azure": "azure",
    "botocore": "aws",
    "cassandra": "cassandra",
    "confluent_kafka": "kafka",
    "deltalake": "delta",
    "faiss": "vectors",
    "fastavro": "kafka",
    "genai_prices": "llm",
    "gguf": "llm",
    "lightgbm": "lightgbm",
    "matplotlib": "plots",
    "mcp": "agents",
    "mlflow": "mlflow",
    "onnxmltools": "bench",
    "onnxscript": "torch",
    "opentelemetry": "traces",
    "optuna": "tune",
    "PIL": "torch",
    "peft": "language",
    "presidio_analyzer": "names",
    "psycopg": "postgres",
    "redis": "redis",
    "skl2onnx": "sklearn",
    "sklearn": "sklearn",
    "skops": "mlflow",
    "torch": "torch",
    "transformers": "language",
    "tritonclient": "grpc",
}
"""Maps an optional module's import name to the extra that installs it."""
_OMITTED_AT_THE_EDGE = frozenset({"onnx", "onnxruntime", "tokenizers", "xgboost"})
"""Dependencies that only some models need, so an installation for ``tondo serve`` may lack them."""
_FOR_TABLES = frozenset({"numpy", "pyarrow", "tzdata"})
_FULL_PACKAGE_HINT = (
    "This needs the full package. Uninstall tondo-client, and install Tondo itself."
)


def module_install_hint(module: str | None) -> str:
    """Returns the install hint for a missing module, or "" if no extra provides it."""
    name = (module or "").partition(".")[0]
    if name == "pandas":  # the client package needs nothing else to return frames
        return packages_install_hint(name)
    if is_client_package():
        is_for_tables = name in _FOR_TABLES
        return _extra_install_hint("tables") if is_for_tables else _FULL_PACKAGE_HINT
    if name in _OMITTED_AT_THE_EDGE:
        return packages_install_hint(name)
    return _extra_install_hint(EXTRA_BY_MODULE[name]) if name in EXTRA_BY_MODULE else ""


def packages_install_hint(*names: str) -> str:
    """Returns the hint to install some of Tondo's own dependencies, in supported versions."""
    ranges = {re.split(r"[^\w-]", each)[0]: each for each in _requirements("")}
    return f"Run: pip install {shlex.join(ranges.get(name, name) for name in names)}"


def _extra_install_hint(extra: str) -> str:
    if requirements := _requirements(extra):
        return f"Run: pip install {shlex.join(requirements)}"
    return f"In Tondo's source folder, run: pip install '.[{extra}]'"


def _requirements(extra: str) -> list[str]:
    """Returns an extra's requirements, or Tondo's own for "". Empty if Tondo is not installed."""
    from importlib import metadata

    try:
        lines = metadata.requires("tondo-client" if is_client_package() else "tondo") or []
    except metadata.PackageNotFoundError:
        return []
    entries = (line.partition("; extra == ") for line in lines)
    return [requirement for requirement, _, name in entries if name.strip("'\"") == extra]


def is_client_package() -> bool:
    """Whether this is ``tondo-client``, which has only a part of Tondo's modules."""
    return is_module_missing("tondo.app.cli")


def install_hint(error: BaseException) -> str:
    """Returns an install hint for a local or remote import error, or "" for other errors."""
    cause = getattr(error, "cause", None) or error
    return module_install_hint(cause.name) if isinstance(cause, ModuleNotFoundError) else ""


def is_module_missing(module: str) -> bool:
    """Whether the module is not installed. Does not import it."""
    return find_spec(module) is None
