"""Measures console page load times with thousands of models and features.

The control API runs in a separate process, without Ray. If Playwright and Chromium are installed,
the benchmark also measures time to first paint. If the flights example is deployed, it compares CPU
time per prediction with and without console users.
"""

from __future__ import annotations

import importlib.util
import shutil
import tempfile
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from pathlib import Path

import httpx
import numpy as np
import psutil

from tondo.app.catalog.changes import Put
from tondo.app.catalog.resources import Resource, make, resource_from_definition
from tondo.app.installation.cluster import Cluster
from tondo.app.installation.compose import Platform, platform_at
from tondo.examples.bench.control_api import run_control_api
from tondo.examples.bench.cpu import measure_cpu, serving_processes, total_cpu_seconds
from tondo.examples.bench.deployed import deployed_target
from tondo.examples.bench.load import OpenLoopLoad, run_open_loop
from tondo.examples.bench.report import Json, build_report, resolve_size
from tondo.features import Entity, FeatureService, FeatureView, Source, col, hours, mean
from tondo.training.gallery import Metric, ModelVersion

MODEL_COUNT, FEATURES_PER_VIEW, _MODELS_PER_VIEW = 5_000, 20, 5
_REPEATS, _MIN_REPEATS = 20, 2
"""The number of loads per page. Runs with fewer models use fewer loads."""
_CONSOLE_PATH = "/api/console"
_PAGES = {
    "home": "",
    "deployments": "/deployments",
    "a deployment": "/deployments/bench.model_0",
    "models": "/models",
    "models with a condition": "/models?find=auc>0.7",
    "a model": "/models/bench.model_0:1",
    "features": "/features",
    "features with words": "/features?text=mean+view_17",
    "a feature view": "/features/view_0",
    "lineage": "/lineage?of=feature/view_0:mean_3h",
    "trainings": "/runs",
    "changes": "/changes",
}
_FIRST_PAINT_JS = "performance.getEntriesByName('first-contentful-paint')[0]?.startTime"
_LOAD = OpenLoopLoad(rate=100.0, requests=1_500)
_ROUNDS, _VIEWER_COUNT, _REFRESH_INTERVAL_S = 3, 5, 5.0


def run(platform: Platform, size: int | None = None) -> Json:
    """Compares page load times for ``size`` models against a baseline with one model."""
    model_count = resolve_size(size, MODEL_COUNT, 1, "models")
    repeats = max(_MIN_REPEATS, _REPEATS * model_count // MODEL_COUNT)
    full_results, baseline_results = (_measure_pages(count, repeats) for count in (model_count, 1))
    cluster = platform.cluster()
    viewer_overhead = None if cluster is None else _measure_viewer_overhead(platform, cluster)
    return build_report(
        "console",
        seed=0,
        baseline="the same pages with one model",
        values={
            "models": model_count,
            "features": max(1, model_count // _MODELS_PER_VIEW) * FEATURES_PER_VIEW,
            **full_results,
            "prediction": viewer_overhead,
        },
        ratios={
            **{
                name: full_results["pages"][name]["median_ms"] / page["median_ms"]
                for name, page in baseline_results["pages"].items()
            },
            "memory": full_results["memory_mb"] / baseline_results["memory_mb"],
            "prediction": None if viewer_overhead is None else viewer_overhead["ratio"],
        },
    )


def populate_platform(platform: Platform, model_count: int) -> None:
    """Creates models, each with a version, a deployment and four features."""
    with platform.catalog_writer("bench console") as catalog:
        catalog.write([Put(resource, 0) for resource in _generate_resources(model_count)], "bench")
    with platform.gallery_writer("bench console") as gallery:
        for number in range(model_count):
            name = f"bench.model_{number}"
            metrics = (Metric("auc", 0.5 + number % 50 / 100, "test"),)
            gallery.create(
                ModelVersion(name, f"{number:064x}", name, metrics=metrics, primary_metric="auc")
            )
            gallery.move_alias(name, "champion", 1, None, actor="bench")


def _generate_resources(model_count: int) -> Iterator[Resource]:
    view_count, card = max(1, model_count // _MODELS_PER_VIEW), Entity("card", key="card")
    schema = {"card": str, "amount": float, "at": "time"}
    source = Source("payments", table="lake.payments", event_time="at", schema=schema)
    features = {
        f"mean_{n + 1}h": mean(col("amount")).over(hours(n + 1)) for n in range(FEATURES_PER_VIEW)
    }
    yield make("Project", "bench", {})
    yield from (resource_from_definition(card), resource_from_definition(source))
    for number in range(view_count):
        view = FeatureView(f"view_{number}", entity=card, source=source, features=features)
        service = FeatureService(f"service_{number}", [view])
        yield from (resource_from_definition(view), resource_from_definition(service))
    for number in range(model_count):
        name, metadata = f"bench.model_{number}", {"owner": "bench", "project": "bench"}
        yield make("ModelFamily", name, {"service": f"service_{number % view_count}"}, **metadata)
        yield make("Deployment", name, {"family": name}, **metadata)


def _measure_pages(model_count: int, repeats: int) -> Json:
    with tempfile.TemporaryDirectory() as folder:
        platform = platform_at(Path(folder))
        populate_platform(platform, model_count)
        key = platform.keys().create("bench", role="operator")
        with run_control_api(platform) as (url, process), _create_client(url, key) as client:
            pages = {
                name: _time_page(client, path, process, repeats) for name, path in _PAGES.items()
            }
            first_paint_ms = _time_first_paint(url, key, max(_MIN_REPEATS, repeats // 5))
            memory_mb = round(process.memory_info().rss / 2**20, 1)
    return {"pages": pages, "first_paint_ms": first_paint_ms, "memory_mb": memory_mb}


def _create_client(url: str, key: str) -> httpx.Client:
    headers = {"Authorization": f"Bearer {key}"}
    return httpx.Client(base_url=url, headers=headers, timeout=120, trust_env=False)


def _time_page(client: httpx.Client, path: str, server: psutil.Process, repeats: int) -> Json:
    """Measures a page's response time, after one request to warm the caches.

    Other load on the machine hardly affects the server's CPU time.
    """
    client.get(f"{_CONSOLE_PATH}{path}").raise_for_status()
    times_ms, cpu_before = [], total_cpu_seconds([server])
    for _ in range(repeats):
        start_time = time.perf_counter()
        client.get(f"{_CONSOLE_PATH}{path}").raise_for_status()
        times_ms.append(1_000 * (time.perf_counter() - start_time))
    return {
        "median_ms": round(float(np.median(times_ms)), 1),
        "p95_ms": round(float(np.quantile(times_ms, 0.95)), 1),
        "cpu_ms": round(1_000 * (total_cpu_seconds([server]) - cpu_before) / repeats, 1),
    }


def _time_first_paint(url: str, key: str, repeats: int) -> Json | None:
    """Returns each page's median time to first paint, or None without a browser."""
    chromium = shutil.which("chromium")
    if chromium is None or importlib.util.find_spec("playwright") is None:
        return None
    from playwright.sync_api import sync_playwright

    medians = {}
    with sync_playwright() as driver:
        browser = driver.chromium.launch(executable_path=chromium)
        page = browser.new_page(
            base_url=url, extra_http_headers={"Authorization": f"Bearer {key}"}, bypass_csp=True
        )
        for name, path in _PAGES.items():
            times_ms = []
            for _ in range(repeats):
                page.goto(f"{_CONSOLE_PATH}{path}")
                times_ms.append(page.wait_for_function(_FIRST_PAINT_JS).json_value())
            medians[name] = round(float(np.median(times_ms)), 1)
        browser.close()
    return medians


def _measure_viewer_overhead(platform: Platform, cluster: Cluster) -> Json:
    """Measures CPU time per prediction, alternating with and without console users."""
    target, groups = deployed_target(platform), serving_processes(cluster)
    times_us: dict[bool, list[float]] = {False: [], True: []}
    for has_viewers in (False, True) * _ROUNDS:
        with _simulate_viewers(cluster.http, target.key) if has_viewers else nullcontext():
            usage = measure_cpu(lambda: run_open_loop(target, _LOAD), groups)
        times_us[has_viewers].append(sum(usage.us_per_request(group) for group in groups))
    baseline_us, viewers_us = (round(float(np.median(times)), 1) for times in times_us.values())
    return {
        "alone_us": baseline_us,
        "with_viewers_us": viewers_us,
        "ratio": round(viewers_us / baseline_us, 3),
    }


@contextmanager
def _simulate_viewers(url: str, key: str) -> Iterator[None]:
    """Simulates users on the home page, which refreshes every few seconds."""
    stop_event = threading.Event()

    def poll_home_page() -> None:
        with _create_client(url, key) as client:
            while not stop_event.is_set():
                client.get(_CONSOLE_PATH).raise_for_status()
                stop_event.wait(_REFRESH_INTERVAL_S)

    threads = [threading.Thread(target=poll_home_page) for _ in range(_VIEWER_COUNT)]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        stop_event.set()
        for thread in threads:
            thread.join()
