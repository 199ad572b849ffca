"""Runs the demo's steps in order."""

from __future__ import annotations

import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import asdict

from tondo.app.errors import BadInput
from tondo.app.installation.compose import Platform
from tondo.examples.demo.caches import exercise_caches, has_shared_cache
from tondo.examples.demo.ingest import apply_definitions, ingest_example_data
from tondo.examples.demo.learn import compare_with_xgboost, train_model
from tondo.examples.demo.memory import track_peak_memory
from tondo.examples.demo.online import materialize, serve
from tondo.examples.demo.replay import replay
from tondo.examples.demo.report import DemoStepResult, Report, Step, failed_step, write_report
from tondo.examples.demo.retrain import detect_drift, retrain
from tondo.examples.demo.stage import DemoContext
from tondo.examples.demo.starting import restart_platform, start_platform, stop_platform
from tondo.examples.demo.verification import verify
from tondo.examples.demo.what_if import replay_change
from tondo.features.system.progress import ProgressCallback

StepCallback = Callable[[Step], None]


class Ended(Exception):
    """Raised to skip the remaining steps after a step raises an error."""


class DemoRunner:
    """Runs steps one after another and records their results."""

    def __init__(self, on_step: StepCallback) -> None:
        self._on_step = on_step
        self.steps: list[Step] = []

    def run[R: DemoStepResult](self, name: str, work: Callable[[], R]) -> R:
        """Runs a step and returns its result. Raises Ended if it fails with an error."""
        start_time = time.monotonic()
        try:
            result = work()
        except Exception as error:
            self._record(failed_step(name, error, time.monotonic() - start_time))
            raise Ended(name) from error
        seconds, data = time.monotonic() - start_time, asdict(result)  # type: ignore[call-overload]
        self._record(Step(name, result.held, result.lines, seconds, data))
        return result

    def _record(self, step: Step) -> None:
        self.steps.append(step)
        self._on_step(step)


def run_demo(
    platform: Platform,
    *,
    days: int,
    advance: ProgressCallback,
    tell: StepCallback,
    quick: bool = False,
    retrains: bool = True,
) -> Report:
    """Runs all steps, stops the platform if the demo started it, and writes the report.

    ``tell`` is called with each finished step. With ``quick``, the demo stops after the first
    prediction. If ``retrains`` is false, it stops before checking for drift. Raises
    BadInput if ``days`` is less than 1.
    """
    if days < 1:
        raise BadInput(f"cannot replay {days} days", "Replay at least one day.")
    start_time, runner = time.monotonic(), DemoRunner(tell)
    context = DemoContext(platform, days, advance)
    was_running = platform.cluster() is not None
    with track_peak_memory(platform.home.cluster) as peak:
        try:
            with suppress(Ended):
                _run_steps(context, runner, quick, retrains)
        finally:
            if not was_running:
                with suppress(Ended):
                    runner.run("platform stopped", lambda: stop_platform(context))
    report = Report(tuple(runner.steps), time.monotonic() - start_time, peak.bytes)
    write_report(report, platform.home.reports)
    return report


def _run_steps(context: DemoContext, runner: DemoRunner, quick: bool, should_retrain: bool) -> None:
    run = runner.run
    platform = run("platform started", lambda: start_platform(context))
    run("definitions applied", lambda: apply_definitions(context))
    run("flights ingested", lambda: ingest_example_data(context))
    model = run("model trained and registered", lambda: train_model(context))
    run("compared with plain XGBoost", lambda: compare_with_xgboost(context, model))
    period = run("features materialized", lambda: materialize(context)).period
    run("model deployed, first prediction", lambda: serve(context, platform.began, period))
    if quick:
        return
    run("flights replayed over HTTP", lambda: replay(context, period))
    if has_shared_cache(context):
        run("every cache used", lambda: exercise_caches(context, period))
    run("served features verified", lambda: verify(context))
    run("changed definition replayed", lambda: replay_change(context, period))
    if not should_retrain:
        return
    drift = run("drift checked", lambda: detect_drift(context))
    run("model retrained under load", lambda: retrain(context, drift, period))
    if not platform.was_running:
        run("platform restarted", lambda: restart_platform(context, period))
