"""Baseline: concurrent writes and tag searches on MLflow's SQLite model registry.

MLflow needs other versions of some packages, so this file runs in MLflow's own environment and does
not import Tondo:

MLFLOW/bin/python mlflow_registry.py VERSIONS CREATORS
"""

from __future__ import annotations

import json
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor

from mlflow import MlflowClient
from mlflow.exceptions import MlflowException

FAMILY_COUNT, TEAM_COUNT, SEARCH_COUNT = 25, 50, 50


def main(version_count: int, writer_count: int) -> None:
    """Creates model versions concurrently, searches them, and prints the results as JSON."""
    with tempfile.TemporaryDirectory() as folder:
        uri = f"sqlite:///{folder}/mlflow.db"
        client = MlflowClient(tracking_uri=uri, registry_uri=uri)
        for index in range(FAMILY_COUNT):
            client.create_registered_model(f"family{index}")

        def create_version(index: int) -> bool:
            tags = {"team": f"team{index % TEAM_COUNT}"}
            try:
                client.create_model_version(f"family{index % FAMILY_COUNT}", "file:///m", tags=tags)
            except MlflowException:
                return False
            return True

        start_time = time.perf_counter()
        with ThreadPoolExecutor(writer_count) as pool:
            created_count = sum(pool.map(create_version, range(version_count)))
        seconds = time.perf_counter() - start_time
        search_times = sorted(_time_search(client, index) for index in range(SEARCH_COUNT))
    values = {
        "versions": created_count,
        "errors": version_count - created_count,
        "creations_per_s": round(created_count / seconds, 1),
        "label_p99_ms": round(search_times[-1 - SEARCH_COUNT // 100] * 1e3, 2),
    }
    print(json.dumps(values))


def _time_search(client: MlflowClient, index: int) -> float:
    start_time = time.perf_counter()
    client.search_model_versions(f"tag.team = 'team{index % TEAM_COUNT}'", max_results=50)
    return time.perf_counter() - start_time


if __name__ == "__main__":
    main(int(sys.argv[1]), int(sys.argv[2]))
