"""Starts, restarts and stops the platform."""

from __future__ import annotations

import time
from dataclasses import dataclass

from tondo.app.cluster.lifecycle import cluster_processes, down, up
from tondo.examples.demo.memory import total_memory_bytes
from tondo.examples.demo.online import first_prediction
from tondo.examples.demo.report import DemoStepResult, format_gigabytes
from tondo.examples.demo.stage import DemoContext, ReplayPeriod

_RESTART_GOAL_S = 60.0


@dataclass(frozen=True, slots=True)
class StartStepResult(DemoStepResult):
    """The result of starting the platform. ``began`` is a ``time.monotonic()`` value."""

    was_running: bool
    seconds: float
    began: float
    idle_bytes: int
    processes: int
    dashboard: str
    http: str

    @property
    def lines(self) -> tuple[str, ...]:
        """Report lines with the startup time, idle memory and URLs."""
        state = "already running" if self.was_running else f"started in {self.seconds:.1f} s"
        return (
            f"Ray, Serve behind HAProxy and the control plane: {state}",
            f"idle: {self.processes} processes, {format_gigabytes(self.idle_bytes)}",
            f"predictions at {self.http}, dashboard at {self.dashboard}",
        )


@dataclass(frozen=True, slots=True)
class RestartStepResult(DemoStepResult):
    """The shutdown time, time to first prediction and model version after a restart."""

    down_s: float
    answered_s: float
    version: int
    problem: str

    @property
    def held(self) -> bool:
        """Whether the first prediction after the restart succeeded."""
        return not self.problem

    @property
    def lines(self) -> tuple[str, ...]:
        """Report lines with the restart timings, or the error."""
        if self.problem:
            return (f"no response after the restart: {self.problem}",)
        verdict = "within" if self.answered_s <= _RESTART_GOAL_S else "beyond"
        return (
            f"version {self.version} responded {self.answered_s:.1f} s after `tondo up` started, "
            f"{verdict} the {_RESTART_GOAL_S:.0f} s target",
            f"`tondo down` took {self.down_s:.1f} s",
        )


@dataclass(frozen=True, slots=True)
class StopStepResult(DemoStepResult):
    """The result of stopping the platform."""

    message: str

    @property
    def lines(self) -> tuple[str, ...]:
        """A report line with the output of ``tondo down``."""
        return (self.message,)


def start_platform(stage: DemoContext) -> StartStepResult:
    """Starts the platform as ``tondo up`` does, unless it is already up."""
    was_running, started_at = stage.platform.cluster() is not None, time.monotonic()
    up(stage.platform, None, stage.advance)
    seconds, cluster = time.monotonic() - started_at, stage.cluster()
    processes = cluster_processes(cluster)
    return StartStepResult(
        was_running=was_running,
        seconds=seconds,
        began=started_at,
        idle_bytes=total_memory_bytes(processes),
        processes=len(processes),
        dashboard=cluster.dashboard,
        http=cluster.http,
    )


def restart_platform(stage: DemoContext, period: ReplayPeriod) -> RestartStepResult:
    """Restarts the platform and measures the time until the model is served again."""
    started_at = time.monotonic()
    down(stage.platform, stage.advance)
    stopped_at = time.monotonic()
    up(stage.platform, None, stage.advance)
    response, _ = first_prediction(stage, period)
    return RestartStepResult(
        down_s=stopped_at - started_at,
        answered_s=time.monotonic() - stopped_at,
        version=response.version,
        problem=response.problem,
    )


def stop_platform(context: DemoContext) -> StopStepResult:
    """Stops the platform; all state stays in the home directory."""
    return StopStepResult(down(context.platform, context.advance))
