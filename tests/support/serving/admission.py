"""Drives admission control with simulated requests."""

from __future__ import annotations

from tondo.features.durations import MILLISECOND
from tondo.features.testing import ManualClock
from tondo.serving.admission.admission import Admission, Admitted
from tondo.serving.errors import Overloaded
from tondo.serving.inputs.policy import ServingPolicy, index_by_model

TIMEOUT = b"x-request-timeout-seconds"


class Door:
    """An admission with a model for each tier, and a clock."""

    def __init__(self) -> None:
        self.clock = ManualClock()
        self.policies = index_by_model(
            ServingPolicy(f"m{tier}", tier=tier) for tier in (1, 2, 3, 4)
        )
        self.admission = Admission(self, self.clock)

    def enter(self, model: str, length: int = 100, timeout: str = "") -> Admitted:
        """One request."""
        headers = {b"content-length": b"%d" % length}
        if timeout:
            headers[TIMEOUT] = timeout.encode()
        return self.admission.enter(f"/v1/models/{model}/predict", headers).__enter__()

    def press(self, wait: int, intervals: int) -> None:
        """For so many tenths of a second everybody waits so long."""
        for _ in range(intervals * 10 + 1):
            self.clock.advance(10 * MILLISECOND)
            self.admission.shedding.record_wait(wait, self.clock.now())

    def refused(self, model: str) -> bool:
        """Whether a request is refused for the load; one that is let in ends at once."""
        try:
            self.enter(model).end(100)
        except Overloaded:
            return True
        return False
