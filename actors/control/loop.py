"""The control actor, which runs the control loop in a thread and forwards commands.

The actor contains no business logic. Failed steps are counted and logged without stopping the loop.
"""

from __future__ import annotations

import logging
import os
import threading
import time
import traceback
from collections.abc import Callable, Mapping
from typing import Any, Protocol

import ray
from ray.util import metrics

from tondo.actors.detached import detached_actor, node_affinity
from tondo.actors.memory import keep_memory_low
from tondo.serving.logs import log_as_json

ACTOR_NAME = "tondo:control"

_IDLE_PAUSE_FACTOR = 5
"""After an idle step, the loop pauses for this multiple of the step's CPU time."""

_log = logging.getLogger("tondo.control")


class Plane(Protocol):
    """The control plane interface that the control actor depends on."""

    def step(self) -> Mapping[str, int]:
        """Reconciles until no work remains. Returns the number of actions by kind."""
        ...

    def ask(self, command: str, arguments: Mapping[str, Any]) -> Any:
        """Runs a command and returns its result."""
        ...

    def close(self) -> None:
        """Releases the control plane's resources."""
        ...


ControlPlaneFactory = Callable[[], Plane]


class ControlActor:
    """Handles commands, and runs a control step periodically and after each command."""

    def __init__(self, build: ControlPlaneFactory, release: str, interval_s: float = 2.0) -> None:
        log_as_json(_log)
        keep_memory_low()
        self._plane = _build_with_retries(build, interval_s)
        self._release, self._interval_s = release, interval_s
        self._wake_event = threading.Event()
        self._stop_event = threading.Event()
        self._step_count = self._failure_count = 0
        self._last_failure = ""
        self._action_counter = metrics.Counter(
            "tondo_reconcile_actions_total",
            description="Control loop actions, by kind.",
            tag_keys=("action",),
        )
        self._thread = threading.Thread(target=self._run, name=ACTOR_NAME, daemon=True)
        self._thread.start()

    def ask(self, command: str, arguments: Mapping[str, Any]) -> Any:
        """Runs a command, then triggers a step to reconcile any changes."""
        result = self._plane.ask(command, arguments)
        self._wake_event.set()
        return result

    def wake(self) -> None:
        """Triggers a control step immediately."""
        self._wake_event.set()

    def status(self) -> dict[str, Any]:
        """Returns the control loop's release, process ID, counters, last error and liveness."""
        return {
            "release": self._release,
            "pid": os.getpid(),
            "steps": self._step_count,
            "failures": self._failure_count,
            "last_failure": self._last_failure,
            "stepping": self._thread.is_alive(),
        }

    def stop(self) -> None:
        """Stops the loop after the current step and closes the control plane."""
        self._stop_event.set()
        self._wake_event.set()
        self._thread.join(timeout=30)
        self._plane.close()

    def _run(self) -> None:
        while not self._stop_event.is_set():
            self._wake_event.clear()
            # Checking thousands of deployments takes CPU time that other processes need.
            self._wake_event.wait(max(self._interval_s, _IDLE_PAUSE_FACTOR * self._step()))

    def _step(self) -> float:
        """Runs a step. Returns its CPU time (s) if there was nothing to do, else 0."""
        start_time, cpu_start = time.monotonic(), time.thread_time()
        try:
            action_counts = self._plane.step()
            for action, count in action_counts.items():
                self._action_counter.inc(count, {"action": action})
            return 0.0 if action_counts else time.thread_time() - cpu_start
        except Exception as error:
            self._failure_count += 1
            self._action_counter.inc(1, {"action": "Failure"})
            self._last_failure = "".join(traceback.format_exception_only(error)).strip()
            elapsed_s = round(time.monotonic() - start_time, 3)
            _log.error("step failed", exc_info=error, extra={"seconds": elapsed_s})
            return 0.0
        finally:
            self._step_count += 1


def _build_with_retries(build: ControlPlaneFactory, interval_s: float) -> Plane:
    """Builds the control plane, retrying indefinitely if the actor was restarted.

    Ray abandons an actor whose constructor fails, and after a reboot the database may not be
    available yet.
    """
    while True:
        try:
            return build()
        except Exception as error:
            if not ray.get_runtime_context().was_current_actor_reconstructed:
                raise  # `tondo up` reports it
            _log.error("the control plane failed to start", exc_info=error)
            time.sleep(interval_s)


def start_control(
    build: ControlPlaneFactory,
    release: str,
    *,
    interval_s: float,
    placed: Mapping[str, Any] | None = None,
) -> Any:
    """Starts the control actor, or returns the running one. Ray always restarts it.

    ``placed`` holds Ray scheduling options. By default the actor is pinned to the current node,
    because it is the only writer of the files there.
    """
    actor = detached_actor(
        ControlActor,
        ACTOR_NAME,
        max_task_retries=0,
        max_concurrency=16,
        **(placed or {"scheduling_strategy": node_affinity()}),
    )
    return actor.remote(build, release, interval_s)
