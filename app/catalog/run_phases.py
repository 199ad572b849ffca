"""The phases of a training run, and the name of its job."""

from __future__ import annotations

PENDING, RUNNING, SUCCEEDED = "Pending", "Running", "Succeeded"
UNCHANGED, FAILED, CANCELLED = "Unchanged", "Failed", "Cancelled"
ACTIVE_PHASES = (PENDING, RUNNING)
"""The phases of an unfinished run."""


def job_id_for_run(run_id: str) -> str:
    """Returns the Ray job ID for a run."""
    return f"train-{run_id}"
