"""Ray's errors keep their cause, and those of an overloaded node are retried."""

from types import SimpleNamespace

from ray.exceptions import RayTaskError

from tondo.features.errors import is_transient
from tondo.features.system.boundary import wrap_error
from tondo.training.on_ray.trainer import _to_training_error


def test_a_failed_task_is_reported_by_its_cause():
    error = RayTaskError("step", "Traceback (most recent call last):\n  File", ValueError("why"))
    assert wrap_error(error.as_instanceof_cause()).what == "unexpected error: ValueError: why"


def test_only_a_worker_that_did_not_start_is_retried():
    job, reason = SimpleNamespace(name="run"), "Failed to startup worker after retrying 5 times."
    assert is_transient(_to_training_error(job, RuntimeError(reason)))
    assert not is_transient(_to_training_error(job, ValueError("a label is NaN")))
