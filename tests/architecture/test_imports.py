"""What each package imports from outside, and what importing it loads.

`make check` holds who may import whom inside: the contracts in pyproject.toml.
"""

from __future__ import annotations

import ast
import os
import re
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

FIRST_PARTY = {"tondo"}

# Third-party packages that every module of a room may import.
ROOM_MAY = {
    "features": {"librt", "mypy_extensions", "numpy", "orjson", "pyarrow"},
    "training": {"numpy", "orjson", "pyarrow"},
    "serving": {"librt", "mypy_extensions", "numpy", "orjson", "pyarrow"},
    "genai_gateway": {"orjson"},
    "actors": {"numpy", "orjson", "pyarrow", "ray"},
    "app": {
        "click",
        "numpy",
        "orjson",
        "psutil",
        "pyarrow",
        "pydantic",
        "rich",
        "typer",
        "yaml",
    },
    "examples": {"httpx", "numpy", "orjson", "psutil", "pyarrow", "ray", "rich", "typer", "yaml"},
}

NETWORKS = (
    *("batches", "epochs", "modules/", "network_state", "networks", "objectives", "optimizers"),
    *("parallel", "text", "torch"),
)

# Drivers and frameworks, each in the one file or folder that speaks to them.
ONLY_HERE_MAY = {
    "features/compiled/build": {"Cython", "mypyc", "setuptools"},
    "features/on_ray": {"ray"},
    "features/derived/": {"duckdb"},
    "features/lineage/": {"sqlglot"},
    "features/derived/remote_files": {"fsspec"},
    "features/system/ray_internals": {"psutil", "ray"},
    "features/values/yaml_text": {"yaml"},
    "features/system/fibers": {"greenlet"},
    "features/system/process_tree": {"psutil"},
    "features/system/supervised_process": {"psutil"},
    "features/user_code/child/containers": {"pandas"},
    "features/offline/iceberg": {"pyiceberg", "sqlalchemy"},
    "features/offline/external/delta": {"deltalake"},
    "features/offline/external/delta_files": {"deltalake"},
    "features/offline/external/iceberg": {"pyiceberg"},
    "features/offline/external/iceberg_deletes": {"pyiceberg"},
    "features/offline/external/iceberg_files": {"pyiceberg"},
    "features/offline/external/query": {"adbc_driver_manager"},
    "features/reading/pandas_periods": {"pandas"},
    "features/reading/table_formats": {"pyiceberg"},
    "features/reading/workbook": {"python_calamine"},
    "features/reading/workbook_probe": {"python_calamine"},
    "features/language/patterns": {"re2"},
    "features/language/zones": {"tzdata"},
    "features/values/project_file": {"yaml"},
    "features/system/child_process": {"psutil"},
    "features/durations": {"yaml"},
    "features/system/settings_types": {"pydantic"},
    "features/online/backends": {"pydantic"},
    "features/stream/backends": {"pydantic"},
    "features/online/cassandra": {"cassandra"},
    "features/online/lmdb": {"lmdb"},
    "features/online/redis": {"redis"},
    "features/stream/checkpoint": {"lmdb"},
    "features/stream/kafka/": {"confluent_kafka"},
    "features/stream/topics/": {"confluent_kafka", "fastavro", "google"},
    "features/stream/redis/": {"redis"},
    "features/system/redis_replicas": {"redis"},
    "features/system/redis_server": {"redis"},
    "training/on_ray": {"ray", "xgboost"},
    "training/trainers/lightgbm": {"lightgbm"},
    "training/trainers/sklearn": {"sklearn"},
    "training/trainers/estimators/": {
        *("cloudpickle", "joblib", "onnx", "onnxmltools", "skl2onnx", "sklearn", "skops"),
    },
    "training/trainers/estimators/value_formats": {"pandas"},
    "training/package/own_code/": {"joblib", "mlflow", "pandas", "psutil"},
    "training/trainers/xgboost": {"xgboost"},
    **{f"training/trainers/{name}": {"safetensors", "torch"} for name in NETWORKS},
    "training/language/": {"peft", "safetensors", "torch", "transformers"},
    "training/package/candidates/clusters": {"faiss"},
    "training/package/candidates/index": {"msgpack"},
    "training/package/candidates/similarity": {"cython"},
    "training/package/candidates/tower": {"safetensors"},
    "training/trainers/modules/export": {"onnx_ir"},
    "training/package/binary": {"PIL"},
    "training/package/columns": {"tokenizers"},
    "training/package/kernels": {"cython"},
    "training/trainers/pretrained": {"huggingface_hub"},
    "training/package/runtimes/": {
        *("lightgbm", "onnxmltools", "onnxruntime", "safetensors", "torch", "xgboost"),
    },
    "training/package/runtimes/onnx": {"onnx"},
    "training/package/memory": {"psutil"},
    "training/package/row_limits": {"psutil"},
    "training/package/mlflow": {"yaml"},
    "training/comparison/sequential": {"scipy"},
    "serving/monitoring/drift": {"scipy"},
    "training/scoring/jackknife": {"scipy"},
    "training/package/onnx_inputs": {"google", "onnx"},
    "training/package/onnx_models": {"google", "onnx"},
    "training/package/structure/": {"google", "onnx", "safetensors"},
    "training/evaluation_page/rendering": {"jinja2"},
    "training/scoring/plots": {"matplotlib"},
    "training/tuning/on_ray": {"optuna", "ray"},
    "training/tuning/search": {"optuna"},
    "training/writing/resources": {"yaml"},
    "training/tuning/space": {"yaml"},
    "serving/tls/certificates": {"cryptography"},
    "serving/tracing/": {"opentelemetry"},
    "serving/web/shell": {"starlette"},
    "serving/web/response_buffering": {"uvicorn"},
    "serving/web/short_requests": {"httptools", "uvicorn"},
    "serving/on_ray": {"ray"},
    "serving/capacity/on_ray": {"ray"},
    "serving/web/server": {"uvicorn", "uvloop"},
    "serving/monitoring/prometheus": {"prometheus_client"},
    "serving/prediction_logs/": {"msgpack"},
    "features/online/copying/": {"msgpack"},
    "features/online/tiers/packing": {"msgpack"},
    "actors/online/cache_pool": {"msgpack"},
    "actors/online/feature_cache": {"msgpack"},
    "serving/capacity/cpu_affinity": {"psutil"},
    "serving/front_door/keeper": {"psutil"},
    "app/serving/edge/service/following/connection": {"msgpack"},
    "app/serving/followers/service/": {"msgpack"},
    "serving/rpc": {"grpc", "tritonclient"},
    "genai_gateway/upstreams/connection": {"httptools"},
    "genai_gateway/providers/bedrock": {"botocore"},
    "genai_gateway/clouds": {"azure", "botocore", "google"},
    "genai_gateway/guardrails/entities": {"presidio_analyzer"},
    "genai_gateway/guardrails/schema": {"jsonschema", "referencing"},
    "genai_gateway/money/redis": {"redis"},
    "genai_gateway/money/tokens": {"tokenizers"},
    "genai_gateway/embedder": {"huggingface_hub", "numpy", "onnxruntime", "tokenizers"},
    "genai_gateway/hosting/": {"gguf", "numpy", "psutil"},
    "genai_gateway/hosting/sources": {"huggingface_hub", "tqdm"},
    "genai_gateway/hosting/vocabulary": {"tokenizers"},
    "genai_gateway/operating_system": {"psutil"},
    "genai_gateway/on_ray": {"ray"},
    "genai_gateway/testing": {"uvloop"},
    "genai_gateway/money/prices": {"genai_prices"},
    "genai_gateway/money/price_data": {"genai_prices"},
    "genai_gateway/records/spans": {"opentelemetry"},
    "app/": {"httpx", "ray"},
    "app/access/identity_provider": {"jwt"},
    "app/access/signing": {"cryptography"},
    "app/api/": {"anyio", "fastapi", "starlette"},
    "app/api/recent_metrics": {"prometheus_client"},
    "app/catalog/cron": {"cronsim"},
    "app/cluster/lifecycle/service/kubernetes/chart": {"jsonschema"},
    "app/reports/pages": {"jinja2"},
    "app/client/display": {"pandas"},
    "app/client/summarized": {"pandas"},
    "app/models/inspection/client": {"pandas"},
    "app/models/runs/client": {"pandas"},
    "app/api/agents/server": {"anyio", "mcp"},
    "app/installation/node_certificate": {"cryptography"},
    "app/installation/postgres": {"psycopg"},
    "app/installation/postgres_connection": {"psycopg"},
    "app/installation/postgres_shared": {"psycopg"},
    "app/serving/llm/service/trials": {"bastioncorpus", "faker"},
    "examples/demo/plain": {"xgboost"},
    "app/cluster/backup/service/copying": {"lmdb"},
    "examples/bench/arms/mlflow_registry": {"mlflow"},
    "examples/bench/arms/nothing_mlserver": {"mlserver"},
    "examples/bench/arms/own_server": {"fastapi", "joblib", "pandas"},
    "examples/bench/audit": {"uvloop"},
    "examples/bench/batching": {"safetensors", "torch"},
    "examples/bench/fine_tuning": {"peft", "transformers"},
    "examples/bench/growth/refresh": {"deltalake", "pyiceberg"},
    "examples/bench/networks/workers": {"lightning"},
    "examples/eta/": {"network", "torch"},
    "examples/bench/pipelines": {"joblib", "sklearn"},
    "examples/bench/recommendations/in_process": {"faiss"},
    "examples/bench/retraining": {"mlflow", "xgboost"},
    "examples/bench/store_misses": {"redis"},
    "examples/bench/synthetic_topic": {"fastavro"},
    "app/api/tracking/server": {"a2wsgi", "mlflow"},
    "app/models/registry/service/model_source": {"mlflow"},
    "examples/bench/arms/feast_join": {"feast", "pandas"},
    "examples/bench/arms/feast_lookups": {"feast", "pandas"},
    "examples/bench/arms/feast_on_demand": {"feast", "pandas"},
    "examples/bench/arms/feast_refresh": {"feast"},
    "examples/bench/console": {"playwright"},
    "examples/bench/init/": {"lightgbm", "pandas"},
    "examples/bench/": {
        "duckdb",
        "onnxruntime",
        "optuna",
        "starlette",
        "torch",
        "uvicorn",
        "xgboost",
    },
}

COMPOSITION = ("app/installation/compose", "app/installation/stores/")
IMPLEMENTATIONS = (
    "tondo.features.offline.iceberg",
    "tondo.features.online.cassandra",
    "tondo.features.online.lmdb",
    "tondo.features.online.redis",
    "tondo.features.stream.embedded",
    "tondo.features.stream.kafka",
    "tondo.features.stream.redis",
    "tondo.training.gallery.sql",
)


def allowed(module: Any) -> set[str]:
    """What a module may import from outside, by its room and its place."""
    own = set(ROOM_MAY[module.room])
    stem = module.path.removesuffix(".py")
    if module.room == "app" and stem.endswith("/routes"):
        own |= {"fastapi", "starlette"}
    for place, packages in ONLY_HERE_MAY.items():
        if stem == place or stem.startswith(place if place.endswith("/") else f"{place}/"):
            own |= packages
    return own


def test_third_parties_stay_where_they_belong(modules: list[Any]) -> None:
    """A package from outside is imported only where the allow-list says so."""
    astray = [
        f"{module.path} imports {name}"
        for module in modules
        for name in {imported.split(".")[0] for imported in module.imports()}
        if name not in sys.stdlib_module_names | FIRST_PARTY | allowed(module)
    ]
    assert not astray


def test_one_package_uses_internals_of_ray(modules: list[Any]) -> None:
    """Names that begin with an underscore, and what Ray calls experimental."""
    internal = re.compile(
        r"\bray\.(\w+\.)*(_|experimental)|\b_internal(_kv)?\b|\b_get_global_client"
    )
    using = {module.path.rpartition("/")[0] for module in modules if internal.search(module.text)}
    assert using == {"features/system/ray_internals"}


def test_distinct_values_are_found_by_sorting(modules):
    """These calls use a hash table, which is very slow for many values. See sorted_distinct."""
    hashing = [
        f"{module.path}:{node.lineno}"
        for module in modules
        if module.room != "examples" and re.search(r"np\.uni(que|on1d)", module.text)
        for node in ast.walk(module.tree)
        if isinstance(node, ast.Call) and not node.keywords
        if ast.unparse(node.func) in ("np.unique", "np.union1d")
    ]
    assert not hashing


def test_calls_that_macos_lacks_are_in_one_module_per_package(modules: list[Any]) -> None:
    linux_only = re.compile(
        r"/proc/|/sys/|/dev/shm|\bCDLL|\.(setrlimit|sched_\w+|memfd_create|fdatasync|posix_f\w+"
        r"|F_SETPIPE_SZ|TCP_INFO|memory_full_info|cpu_affinity\()|sys\.platform"
    )
    assert {module.path for module in modules if linux_only.search(module.text)} == {
        "app/installation/operating_system.py",
        "features/system/operating_system.py",
        "genai_gateway/operating_system.py",
        "serving/operating_system.py",
        "training/package/operating_system.py",
        # These run in users' own environments, where they cannot import Tondo.
        "features/user_code/child/memory.py",
        "training/package/own_code/main.py",
        # This script starts for every workbook, so it does not import Tondo.
        "features/reading/workbook_probe.py",
    }


def test_nothing_is_pickled(all_modules: list[Any]) -> None:
    """Only what runs in a process of its own reads one, and nothing else is kept as one."""
    forbidden = {"cloudpickle", "dill", "joblib", "marshal", "pickle", "shelve"}
    guilty = [
        module.path
        for module in all_modules
        if forbidden & {imported.split(".")[0] for imported in module.imports()}
        and not module.path.startswith("examples/bench/")  # baselines are as people write them
    ]
    assert guilty == [
        "training/package/own_code/estimator.py",
        "training/trainers/estimators/dumping.py",  # it writes those that the first one reads
        "training/trainers/estimators/pickled.py",
    ]


def test_only_compose_chooses_implementations(modules: list[Any]) -> None:
    """Above the rooms, only compose.py (and a benchmark of one store) imports a kind of store."""
    chosen = [
        f"{module.path} imports {name}"
        for module in modules
        if module.room in {"actors", "app", "examples", "serving"}
        and not module.path.startswith(("examples/bench/", *COMPOSITION))
        for name in module.imports()
        if name.startswith(IMPLEMENTATIONS)
    ]
    assert not chosen


@pytest.mark.parametrize(
    ("imported", "unwanted"),
    [
        ("tondo", ["typing", "pathlib", "numpy", "tondo.features"]),
        ("tondo.features", ["ray", "lmdb", "pyiceberg", "xgboost", "torch"]),
        (
            "tondo.features.definitions.library, tondo.features.definitions.serial",
            ["ray", "lmdb", "pyiceberg"],
        ),
        ("tondo.training.gallery", ["ray", "torch", "xgboost", "matplotlib"]),
        ("tondo.training.canvas", ["ray", "torch", "xgboost", "matplotlib"]),
        (
            "tondo.serving.predictor, tondo.serving.web.shell",
            ["ray", "grpc", "torch", "xgboost", "matplotlib"],
        ),
        (
            "tondo.genai_gateway.assembly, tondo.genai_gateway.http",
            ["ray", "torch", "numpy", "starlette"],
        ),
        (
            "tondo.app.serving.edge.service.embedded",
            ["ray", "pandas", "pydantic", "xgboost", "pyiceberg", "duckdb", "httpx"],
        ),
        (
            "tondo.app.serving.edge.service.following.assembly",
            ["ray", "pandas", "xgboost", "pyiceberg", "duckdb", "fastapi"],
        ),
        ("tondo.app.api.application", ["genai_prices", "matplotlib", "torch", "xgboost"]),
        ("tondo.serving.on_ray", ["ray.train", "ray.tune", "torch", "tondo.training.trainers"]),
    ],
)
def test_a_room_loads_only_what_it_needs(root: Path, imported: str, unwanted: list[str]) -> None:
    """A fresh interpreter that imports a room has not loaded what the room does not need."""
    probe = f"import gc, sys; gc.disable(); import {imported}; gc.freeze()\n"
    probe += f"print(*[n for n in {unwanted!r} if n in sys.modules])"
    done = subprocess.run(
        [sys.executable, "-c", probe],
        cwd=root,
        env={**os.environ, "PYTHONPATH": str(root)},
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    assert done.stdout.split() == []
