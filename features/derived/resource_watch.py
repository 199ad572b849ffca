"""Detects Ray Data steps that cannot start. Ray would wait for them without a message."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple

from tondo.features.errors import DefinitionError, Unavailable

Resources = Mapping[str, float]
WAITING = "waiting for resources"
_SCALE_UP_TIMEOUT_S = 20 * 60
_IDLE_NOTICE_S = 60
_ROUNDING = 1e-6
_REQUEST_LESS = "Request fewer resources or actors in the function"


class Step(NamedTuple):
    """An unfinished step of a running dataset.

    Attributes:
        request: The resources of one task or actor.
        nodes: The resources of each node that matches ``labels``, without its replicas' CPUs.
        actors: The number of running actors that it keeps until its input has ended.
        consumers: The positions of the steps that depend on its rows.
    """

    name: str
    request: Resources
    labels: Mapping[str, str]
    nodes: Sequence[Resources]
    actors: int = 0
    consumers: Sequence[int] = ()


class ResourceWatch:
    """Fails a dataset that the cluster cannot run, or reports the wait if nodes may be added."""

    def __init__(self, report: Callable[[str], None], *, may_scale_up: bool) -> None:
        self._report = report
        self._may_scale_up = may_scale_up
        self._status = ""

    def check(
        self, steps: Sequence[Step], total: Resources, free: Resources, idle_s: float
    ) -> None:
        """Checks the steps, none of which has produced rows for ``idle_s``."""
        shortage = _missing_node(steps) or _held_by_actors(steps, total)
        if shortage and not self._may_scale_up:
            raise DefinitionError(
                shortage, f"{_REQUEST_LESS}, or use nodes that have them beside their replicas."
            )
        if shortage and idle_s > _SCALE_UP_TIMEOUT_S:
            raise Unavailable(
                f"{shortage}, and no node was added in {_SCALE_UP_TIMEOUT_S // 60} minutes",
                f"{_REQUEST_LESS}, or check the autoscaler: ray status",
            )
        if not shortage and idle_s > _IDLE_NOTICE_S:
            shortage = _in_use(steps, free)
        status = shortage and f"{WAITING}: {shortage}"
        if status != self._status:
            self._status = status
            self._report(status)


def _missing_node(steps: Sequence[Step]) -> str:
    for step in steps:
        if not any(_fits(step.request, node) for node in step.nodes):
            return f"{_describe(step)}, which no node has"
    return ""


def _held_by_actors(steps: Sequence[Step], total: Resources) -> str:
    for step in steps:
        remaining = {
            name: amount
            - sum(steps[i].actors * steps[i].request.get(name, 0) for i in step.consumers)
            for name, amount in total.items()
        }
        if not step.actors and not _fits(step.request, remaining):
            return f"{_describe(step)}, which the actors of later steps hold"
    return ""


def _in_use(steps: Sequence[Step], free: Resources) -> str:
    for step in steps:
        if not step.actors and not _fits(step.request, free):
            return f"{_describe(step)}, which running tasks or actors hold"
    return ""


def _fits(request: Resources, capacity: Resources) -> bool:
    return all(amount <= capacity.get(name, 0) + _ROUNDING for name, amount in request.items())


def _describe(step: Step) -> str:
    parts = [
        f"{amount / 1e9:.3g} GB" if name == "memory" else f"{amount:g} {name}"
        for name, amount in step.request.items()
    ]
    parts += [f"the label {name}={value}" for name, value in step.labels.items()]
    return f"the step {step.name} requires {' and '.join(parts)}"
