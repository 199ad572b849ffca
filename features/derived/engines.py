"""The interfaces of the engines that run users' code, and of the cluster that they may run on."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, Protocol

from tondo.features.derived.columns import ResultColumn
from tondo.features.derived.output import Output, WrittenRows
from tondo.features.derived.recomputation import RowFiles


class Engine(Protocol):
    """Runs the code of one derived source, any number of times."""

    def describe(self, inputs: Mapping[str, RowFiles]) -> list[ResultColumn]:
        """Returns the result's columns."""
        ...

    def compute(
        self, inputs: Mapping[str, RowFiles], output: Output, shuffle: int | None = None
    ) -> WrittenRows:
        """Writes the result. ``shuffle`` is a seed for reordering the input rows."""
        ...

    def close(self) -> None:
        """Stops the engine's processes."""
        ...


class Cluster(Protocol):
    """A Ray cluster whose nodes can all reach the lake."""

    def run[Result](
        self, job: str, stage: str, task: Callable[[], Result], memory: float | None = None
    ) -> Result:
        """Runs Tondo code as a task named ``job:stage``, whose queries use ``memory`` bytes."""
        ...

    def driver_options(self) -> dict[str, Any]:
        """Returns another driver's ``address``, its workers' ``env_vars``, and ``may_scale_up``."""
        ...
