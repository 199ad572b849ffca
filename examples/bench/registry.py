"""Looks up and runs benchmarks by name."""

from __future__ import annotations

import importlib

from tondo.app.errors import NotFound, Unavailable
from tondo.app.installation.compose import Platform
from tondo.examples.bench.report import Json
from tondo.features.values.naming import did_you_mean

BASELINES = {
    "cache": "the formula for a cache with a time to live",
    "console": "the same pages with one model",
    "experiments": "a t-test at every look; PSI > 0.1",
    "gallery": "a bare SQLite table; MLflow",
    "gateway": "a raw Serve echo; LiteLLM's proxy",
    "ingest": "pyarrow, reading the same file and writing it again",
    "joined": "DuckDB with two ASOF joins; the same stream without a join",
    "models": "the hottest model, alone in the same replica",
    "online-store": "bare LMDB gets; a server without features",
    "pipelines": "FastAPI with joblib; MLServer",
    "point-in-time": "DuckDB, the same answers in SQL; Feast",
    "scale": "one worker process; a tenth of the rows",
    "serving": "uvicorn with ONNX Runtime; stock Ray Serve",
    "stream": "a bare loop over the same events, no windows",
    "training": "XGBoost without Ray; Optuna in a plain loop",
    "wide": "the join of the same features",
    "writers": "events that are sent one by one",
}
"""Each benchmark's baseline. The module with the same name defines ``run``."""


def baseline(name: str) -> str:
    """Describes a benchmark's baseline. Raises NotFound for an unknown benchmark."""
    if name not in BASELINES:
        raise NotFound(f"benchmark {name!r} not found", did_you_mean(name, BASELINES, "benchmarks"))
    return BASELINES[name]


def run_bench(platform: Platform, name: str, size: int | None = None) -> Json:
    """Runs a benchmark and returns its report.

    ``size`` is the number of events, rows or requests to generate. Raises Unavailable if something
    that it needs is not running or installed.
    """
    try:
        module = importlib.import_module(f"tondo.examples.bench.{name.replace('-', '_')}")
        result: Json = module.run(platform, size)
    except ModuleNotFoundError as error:
        hint = f"Run pip install {error.name}."
        raise Unavailable(f"{name} needs {error.name}, which is not installed", hint) from None
    return result
