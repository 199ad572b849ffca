"""Looks up and runs benchmarks by name."""

from __future__ import annotations

import importlib

from tondo.app.errors import NotFound, Unavailable
from tondo.app.installation.compose import Platform
from tondo.examples.bench.report import Json
from tondo.features.system.extras import install_hint
from tondo.features.values.naming import did_you_mean

BASELINES = {
    "audit": "the same requests with audit.reads off",
    "blocks": "XGBoost on ready rows; uvicorn with ONNX Runtime, both saturated; Feast",
    "breadth": "the target of each ratio",
    "cache": "the theoretical hit rate of a TTL cache",
    "code": "calling the function directly; Feast; plain DuckDB and Ray Data",
    "console": "the same pages with one model",
    "edge": "XGBoost on one ready row; uvicorn with ONNX Runtime",
    "experiments": "repeated t-tests; a fixed drift threshold of PSI > 0.1",
    "gallery": "a bare SQLite table; MLflow",
    "gateway": "a Ray Serve echo app; the LiteLLM proxy",
    "growth": "the first load; the same work with less history",
    "hosting": "llama.cpp's server alone; a plain peft loop",
    "ingest": "reading and rewriting the same file with pyarrow",
    "joined": "DuckDB with two ASOF joins; the same stream without a join",
    "language": "equivalent SQL in DuckDB; a service with one ordinary window",
    "models": "the most requested model, served in isolation",
    "nightly": "a join, XGBoost and Parquet; the first night; a loop of fits; a single model",
    "online-store": "raw LMDB reads; an HTTP server with a constant response",
    "pipelines": "FastAPI with joblib; MLServer",
    "point-in-time": "equivalent SQL in DuckDB; Feast",
    "recommendations": "exact search; FAISS alone plus XGBoost on ready rows",
    "replay": "a point-in-time join of as many rows; one join and 12 plain XGBoost trainings",
    "scale": "one worker process; a tenth of the rows",
    "serving": "uvicorn with ONNX Runtime; Ray Serve, stock and throughput-optimized",
    "startup": "ray start with a minimal Serve application",
    "steady": "uvicorn with ONNX Runtime, alone and behind HAProxy; optimized Ray Serve; MLServer",
    "stores": "the same platform with the embedded online store",
    "stream": "a plain loop over the same events, without windowing",
    "training": "a join and a plain fit logged to MLflow; XGBoost without Ray; Optuna in a loop",
    "wide": "a point-in-time join of the same features",
    "writers": "sending events without batching",
}
"""Each benchmark's baseline. The module with the same name defines ``run``."""


def describe_baseline(name: str) -> str:
    """Describes a benchmark's baseline. Raises NotFound for an unknown benchmark."""
    if name not in BASELINES:
        raise NotFound(f"benchmark {name!r} not found", did_you_mean(name, BASELINES, "benchmarks"))
    return BASELINES[name]


def run_bench(platform: Platform, name: str, size: int | None = None) -> Json:
    """Runs a benchmark and returns its report.

    ``size`` is the number of events, rows or requests to generate. Raises Unavailable if something
    that it needs is not running or installed.
    """
    module_name = "user_code" if name == "code" else name.replace("-", "_")
    try:
        module = importlib.import_module(f"tondo.examples.bench.{module_name}")
        result: Json = module.run(platform, size)
    except ModuleNotFoundError as error:
        hint = install_hint(error) or f"Install the package that provides {error.name}."
        raise Unavailable(
            f"benchmark {name} requires {error.name}, which is not installed", hint
        ) from None
    return result
