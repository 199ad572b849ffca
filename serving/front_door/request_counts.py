"""Counts the prediction requests in HAProxy's log, whose format configs/haproxy.cfg defines.

HAProxy writes one line when it has finished a request, however many replicas it tried.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Mapping
from functools import lru_cache
from urllib.parse import unquote

from tondo.features.durations import MILLISECOND
from tondo.serving.inputs.policy import ServingPolicy
from tondo.serving.models.desired import DesiredState

DeployedModels = Mapping[str, int]
"""The latency SLO (µs) of each model and chain that replicas should serve."""

_LOG_LINE_PATTERN = re.compile(rb"(-?\d+) (\S\S) (-?\d+) (\S+) (\S+)")
_PREDICT_PATH_PATTERN = re.compile(
    r"(?:/t[1-4])?/(?:v1/models/([^/]+)/predict|v2/models/([^/]+)(/versions/[^/]+)?/infer)/?"
)
_FAILURE_STATUSES = frozenset({429, 500, 502, 503, 504})
# HAProxy's termination states: who ended the request, and in which phase.
_CLIENT_ABORT_STATES = frozenset({b"CQ", b"CC", b"CH"})
_TRUNCATED_STATES = frozenset({b"SD", b"sD", b"PD", b"DD", b"KD", b"ID", b"RD"})
_EXCLUDED, _UPLOADING = b"excluded", b"uploading"


def latency_slos(state: DesiredState) -> DeployedModels:
    """Returns the latency SLO of each model and chain in a desired state."""
    names = dict.fromkeys((model.name for model in state.models), ServingPolicy("").late_us)
    return names | {policy.model: policy.late_us for policy in state.policies}


class RequestCounts:
    """Counts successful and failed requests per model.

    Only deployed or successfully served names are tracked, which bounds memory use. Redirects and
    client errors are ignored.
    """

    def __init__(self) -> None:
        self._success_counts = Counter[str]()
        self._failure_counts = Counter[str]()
        self._deployed_models: DeployedModels = {}
        self._serving_models: set[str] = set()

    def deploy(self, deployed: DeployedModels) -> None:
        """Sets the models and chains whose failures are counted."""
        self._deployed_models = deployed
        self._serving_models &= deployed.keys()

    def add(self, log: bytes) -> None:
        """Parses complete log lines and updates the counts."""
        # Most lines are alike, so parsing each distinct one is much faster than parsing all.
        for line, count in Counter(log.split(b"\n")).items():
            if match := _LOG_LINE_PATTERN.fullmatch(line):
                status, state, waited_ms, note, path = match.groups()
                self._count_requests(
                    int(status), state, int(waited_ms) * MILLISECOND, note, path, count
                )

    def totals(self) -> dict[str, tuple[int, int, int]]:
        """Returns the successful, failed and late request counts by model.

        The late count is always 0, because only replicas track late requests.
        """
        successes, failures = self._success_counts, self._failure_counts
        return {model: (successes[model], failures[model], 0) for model in {*successes, *failures}}

    def _count_requests(
        self, status: int, state: bytes, wait_us: int, note: bytes, path: bytes, count: int
    ) -> None:
        model, has_version = _parse_route(path)
        if not model:
            return
        if state in _CLIENT_ABORT_STATES:
            has_failed = note != _UPLOADING and wait_us >= self._deployed_models.get(model, 0)
        elif state in _TRUNCATED_STATES:
            has_failed = status == 200 or status in _FAILURE_STATUSES
        elif note == _EXCLUDED:
            return
        elif status == 200:
            self._success_counts[model] += count
            self._serving_models.add(model)
            return
        elif status == 404:  # which is the right answer until a new model has been loaded
            has_failed = model in self._serving_models and not has_version
        else:
            has_failed = status in _FAILURE_STATUSES and not state.startswith((b"C", b"c"))
        if has_failed and model in self._deployed_models:
            self._failure_counts[model] += count


@lru_cache(maxsize=16_384)
def _parse_route(path: bytes) -> tuple[str, bool]:
    """Returns a path's model name (empty for other routes) and whether it pins a version."""
    # Like a replica, this decodes the whole path, and then the name once more.
    match = _PREDICT_PATH_PATTERN.fullmatch(unquote(path.decode("latin-1")))
    return (unquote(match[1] or match[2]), bool(match[3])) if match else ("", False)
