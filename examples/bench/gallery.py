"""Benchmarks model registry writes and searches at the scale of a large company.

Versions are created concurrently through the control plane's commands.
"""

from __future__ import annotations

import random
import sqlite3
import tempfile
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import numpy as np

from tondo.app.catalog.changes import Put
from tondo.app.catalog.deployment_status import ValidationVerdict
from tondo.app.catalog.resources import make
from tondo.app.catalog.store import Catalog
from tondo.app.cluster.lifecycle.service.loop.plane import ControlPlane
from tondo.app.cluster.lifecycle.service.loop.world import MemoryClusterRuntime
from tondo.app.control.service import ControlService
from tondo.app.errors import NotFound, TondoError, Unavailable
from tondo.app.installation.compose import Platform
from tondo.examples.bench.deployed import measure_rollouts
from tondo.examples.bench.processes import run_engine
from tondo.examples.bench.report import Json, build_report, measure, resolve_size
from tondo.features.system.clock import SystemClock
from tondo.serving.models.desired import DesiredState
from tondo.training.artifacts import LocalArtifacts
from tondo.training.gallery import (
    Condition,
    Lineage,
    Metric,
    ModelVersion,
    Search,
    SqlGallery,
    to_data,
)
from tondo.training.gallery.database import Database
from tondo.training.gallery.database_file import SqliteFile

SEED = 5
VERSION_COUNT, VERSIONS_PER_FAMILY, WRITER_COUNT = 200_000, 40, 64
PAGE_SIZE = 50
_TEAM_COUNT, _TABLE_COUNT, _LABEL_INTERVAL = 20, 25, 50
_SEARCH_COUNT, _BASELINE_INSERTS, _MLFLOW_VERSIONS = 200, 1_000, 1_000
_MLFLOW_SCRIPT = Path(__file__).parent / "arms" / "mlflow_registry.py"
_NO_MLFLOW_MESSAGE = "not measured: set bench.mlflow_python to an interpreter with mlflow"


def run(platform: Platform, size: int | None = None) -> Json:
    """Creates ``size`` versions concurrently, then runs each kind of search.

    The MLflow ratios are null unless ``bench.mlflow_python`` is set. If the example model is being
    served, its deployments and rollbacks are also timed.
    """
    version_count = resolve_size(size, VERSION_COUNT, 1_000, "versions")
    with tempfile.TemporaryDirectory(prefix="tondo-bench-") as folder:
        catalog, gallery_file = Path(folder, "catalog.db"), Path(folder, "gallery.db")
        creation_stats = create_versions(
            SqliteFile(catalog), SqliteFile(gallery_file), version_count
        )
        baseline_rate = _baseline_insert_rate(Path(folder) / "bare.db")
        with SqlGallery(gallery_file, SystemClock(), read_only=True) as gallery:
            times_ms, usage = measure(lambda: _measure_searches(gallery, version_count))
        file_size = gallery_file.stat().st_size
        resync_s = _time_resync(Path(folder) / "loop", version_count // VERSIONS_PER_FAMILY)
    mlflow_python = platform.settings.bench.mlflow_python
    command = [mlflow_python, str(_MLFLOW_SCRIPT), str(_MLFLOW_VERSIONS), str(WRITER_COUNT)]
    mlflow_stats = run_engine("MLflow", command) if mlflow_python else {}
    try:
        rollouts: Json | str = measure_rollouts(platform)
    except (NotFound, Unavailable) as error:
        rollouts = f"not measured: {error.what}"

    def ratio_to_mlflow(tondo_value: float, name: str) -> float | None:
        return tondo_value / mlflow_stats[name] if mlflow_stats else None

    return build_report(
        "gallery",
        seed=SEED,
        baseline="a bare SQLite table with one commit per version; MLflow with 1,000 versions",
        values={
            "versions": version_count,
            "creators": WRITER_COUNT,
            **creation_stats,
            "bare_creations_per_s": round(baseline_rate),
            **{name: round(ms, 2) for name, ms in times_ms.items()},
            "search_memory_bytes": usage.added_memory_bytes,
            "bytes_per_version": file_size // version_count,
            "mlflow": mlflow_stats or _NO_MLFLOW_MESSAGE,
            "resync_deployments": version_count // VERSIONS_PER_FAMILY,
            "resync_s": round(resync_s, 2),
            "switching": rollouts,
        },
        ratios={
            "creations_vs_bare_table": creation_stats["creations_per_s"] / baseline_rate,
            "creations_vs_mlflow": ratio_to_mlflow(
                creation_stats["creations_per_s"], "creations_per_s"
            ),
            "label_search_vs_mlflow": ratio_to_mlflow(times_ms["label_p99_ms"], "label_p99_ms"),
        },
        packages=("numpy",),
    )


def create_versions(catalog_db: Database, registry_db: Database, version_count: int) -> Json:
    """Creates model versions concurrently through the control plane and returns statistics."""
    clock, family_count = SystemClock(), version_count // VERSIONS_PER_FAMILY
    with Catalog(catalog_db, clock) as catalog, SqlGallery(registry_db, clock) as gallery:
        service = ControlService(catalog, gallery, dict)

        start_time = time.perf_counter()
        with ThreadPoolExecutor(WRITER_COUNT) as pool:
            results = list(
                pool.map(lambda n: _create_version(service, n, family_count), range(version_count))
            )
        seconds = time.perf_counter() - start_time
    names = {name for name in results if name is not None}
    counts, latest_versions = Counter(family for family, _ in names), dict(sorted(names))
    return {
        "errors": results.count(None),
        "missing_numbers": sum(latest_versions[family] - count for family, count in counts.items()),
        "creations_per_s": round(len(names) / seconds),
    }


def _create_version(
    service: ControlService, number: int, family_count: int
) -> tuple[str, int] | None:
    """Creates and sometimes labels a version; returns (family, number), or None on failure."""
    try:
        created_version = service.ask(
            "create_version", {"draft": to_data(_build_version(number, family_count))}
        )
        name = {"family": created_version["family"], "version": created_version["version"]}
        if number % _LABEL_INTERVAL == 0:
            labels = {"team": f"team{number // _LABEL_INTERVAL % _TEAM_COUNT}"}
            service.ask("label_version", {**name, "labels": labels})
    except TondoError:
        return None
    return created_version["family"], created_version["version"]


def _build_version(number: int, family_count: int) -> ModelVersion:
    """Builds a version with typical metrics, parameters and lineage."""
    rng, family = random.Random(number), number % family_count
    metrics = (Metric(name, rng.random()) for name in ("auc", "logloss", "accuracy", "recall"))
    parent = number // family_count
    lineage = Lineage(
        run_id=f"run-{number}",
        code_digest=f"{rng.getrandbits(128):032x}",
        parameters={"max_depth": rng.randint(3, 9), "eta": rng.random(), "rounds": 100},
        training_set=f"set-{number}",
        snapshots={f"lake.table{family % _TABLE_COUNT}": rng.getrandbits(62)},
        features={f"view{family % _TABLE_COUNT}": f"{family:012x}"},
        parents=(parent,) if parent else (),
    )
    return ModelVersion(
        family=family_name(family),
        digest=f"{rng.getrandbits(256):064x}",
        service=f"service{family % _TABLE_COUNT}",
        metrics=tuple(metrics),
        primary_metric="auc",
        lineage=lineage,
        framework="xgboost",
        inputs={"features": [f"feature{n}" for n in range(30)]},
        owner=f"owner{family % _TEAM_COUNT}",
    )


def family_name(number: int) -> str:
    """Returns the name of the model family with this index."""
    return f"project{number % 100}.family{number}"


def _baseline_insert_rate(path: Path) -> float:
    """Measures inserts per second into a plain SQLite table, syncing after each insert."""
    content = bytes(2_000)
    with closing(sqlite3.connect(path, isolation_level=None)) as db:
        for setting in ("journal_mode = WAL", "synchronous = FULL"):
            db.execute(f"PRAGMA {setting}")
        db.execute(
            "CREATE TABLE versions (family, version, content, PRIMARY KEY (family, version))"
        )
        start_time = time.perf_counter()
        for number in range(_BASELINE_INSERTS):
            db.execute("INSERT INTO versions VALUES ('bare', ?, ?)", (number, content))
        return _BASELINE_INSERTS / (time.perf_counter() - start_time)


def _measure_searches(gallery: SqlGallery, version_count: int) -> dict[str, float]:
    """Returns the p99 latency (ms) of one result page for each kind of search.

    Also reports CPU time, which is less sensitive to other load on the machine.
    """
    family_count, rng = version_count // VERSIONS_PER_FAMILY, random.Random(SEED)

    def search_by(name: str, value: str) -> Search:
        return Search((Condition(name, "=", value),), limit=PAGE_SIZE)

    def random_family() -> str:
        return family_name(rng.randrange(family_count))

    def min_auc_condition() -> Condition:
        return Condition("auc", ">", rng.uniform(0, 0.95))

    search_factories: dict[str, Callable[[], Search]] = {
        "page": lambda: Search(
            limit=PAGE_SIZE, after=(random_family(), rng.randint(2, VERSIONS_PER_FAMILY))
        ),
        "family": lambda: search_by("family", random_family()),
        "label": lambda: search_by("team", f"team{rng.randrange(_TEAM_COUNT)}"),
        "metric": lambda: Search((min_auc_condition(),), "auc", limit=PAGE_SIZE),
        "newest_by_metric": lambda: Search((min_auc_condition(),), limit=PAGE_SIZE),
        "table": lambda: search_by("table", f"lake.table{rng.randrange(_TABLE_COUNT)}"),
        "fingerprint": lambda: search_by("fingerprint", f"{rng.randrange(family_count):012x}"),
        "run": lambda: search_by("run", f"run-{rng.randrange(version_count)}"),
        "parent": lambda: search_by(
            "parent", f"{random_family()}:{rng.randint(1, VERSIONS_PER_FAMILY - 1)}"
        ),
    }
    times_ms: dict[str, float] = {}
    for name, build_search in search_factories.items():
        wall_s, cpu_s = np.percentile(
            [_time_search(gallery, build_search()) for _ in range(_SEARCH_COUNT)], 99, axis=0
        )
        times_ms |= {
            f"{name}_p99_ms": float(wall_s) * 1e3,
            f"{name}_cpu_p99_ms": float(cpu_s) * 1e3,
        }
    return times_ms


def _time_search(gallery: SqlGallery, search: Search) -> tuple[float, float]:
    """Returns a search's wall-clock time and CPU time, in seconds."""
    start_time, cpu_start_time = time.perf_counter(), time.thread_time()
    if not gallery.search(search):
        raise AssertionError(f"no results for {search}")
    return time.perf_counter() - start_time, time.thread_time() - cpu_start_time


class _TimedClusterRuntime(MemoryClusterRuntime):
    """In-memory replicas that record when they loaded their models."""

    loaded_at = 0.0

    def push(self, state: DesiredState) -> None:
        """Loads the state into every replica."""
        super().push(state)
        self.loaded_at = time.perf_counter()


def _time_resync(folder: Path, deployment_count: int) -> float:
    """Returns the seconds needed to restore all models after every replica restarts.

    The in-memory replicas load instantly, so this measures only the control loop.
    """
    clock, runtime = SystemClock(), _TimedClusterRuntime()
    artifacts, package = LocalArtifacts(folder / "artifacts"), folder / "package"
    package.mkdir(parents=True)
    names = [f"bench.m{number}" for number in range(deployment_count)]
    with (
        Catalog(folder / "catalog.db", clock) as catalog,
        SqlGallery(folder / "gallery.db", clock) as gallery,
    ):
        for name in names:
            (package / "model").write_text(name)
            gallery.create(ModelVersion(name, artifacts.put(package), "service"))
        catalog.write([Put(make("Deployment", n, {"family": n, "version": 1}), 0) for n in names])
        control_plane = ControlPlane(
            catalog,
            gallery,
            artifacts,
            runtime,
            lambda family, candidate: ValidationVerdict(),
            clock=clock,
            state_file=folder / "serving.json",
        )
        control_plane.step()
        runtime.simulate_restart()
        start_time = time.perf_counter()
        control_plane.step()
    replicas = runtime.replicas() or ()
    assert all(len(replica) == deployment_count for replica in replicas), (
        "a replica is missing models"
    )
    return runtime.loaded_at - start_time
