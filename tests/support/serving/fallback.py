"""A replica whose model fails."""

from __future__ import annotations

from typing import Any

from tondo.serving.inputs.policy import ServingPolicy
from tondo.serving.models.desired import DesiredModel, DesiredState

PATH = "/v1/models/late/predict"


def serve(replica: Any, **policy: Any) -> None:
    """Model ``late`` in version 1 with this policy, and ``simple`` in version 7."""
    models = (DesiredModel("late", 1, "/p", "d1"), DesiredModel("simple", 7, "/p", "d7"))
    policies = (ServingPolicy("late", "flights.late", **policy),)
    replica.replica.set_models(DesiredState(models, (), 2, policies))


class Broken:
    """A runtime that fails as a library does, until it is mended; counts what it is asked."""

    def __init__(self, runtime: Any) -> None:
        self._runtime, self.is_broken, self.asked = runtime, True, 0

    def predict(self, matrix: Any) -> Any:
        """Scores, or fails."""
        self.asked += 1
        if self.is_broken:
            raise RuntimeError("secret")
        return self._runtime.predict(matrix)


def broken(replica: Any, name: str = "late") -> Broken:
    """Breaks a model's runtime."""
    model = replica.predictor.model(name)
    runtime = Broken(model.runtime)
    object.__setattr__(model, "runtime", runtime)
    return runtime
