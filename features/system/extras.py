"""Maps optional modules to the package extras that install them."""

from __future__ import annotations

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
    "fastavro": "kafka",
    "genai_prices": "llm",
    "gguf": "llm",
    "lightgbm": "lightgbm",
    "matplotlib": "plots",
    "mcp": "agents",
    "mlflow": "mlflow",
    "onnxmltools": "bench",
    "opentelemetry": "traces",
    "optuna": "tune",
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


def module_install_hint(module: str | None) -> str:
    """Returns the install hint for a missing module, or "" if no extra provides it."""
    name = (module or "").partition(".")[0]
    if name in _OMITTED_AT_THE_EDGE:
        return f"Run: pip install {name}"
    extra = EXTRA_BY_MODULE.get(name)
    return f'Run: pip install "tondo[{extra}]"' if extra else ""


def install_hint(error: BaseException) -> str:
    """Returns an install hint for a local or remote import error, or "" for other errors."""
    cause = getattr(error, "cause", None) or error
    return module_install_hint(cause.name) if isinstance(cause, ModuleNotFoundError) else ""


def is_module_missing(module: str) -> bool:
    """Whether the module is not installed. Does not import it."""
    return find_spec(module) is None
