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

Deployed = Mapping[str, int]
"""The latency SLO (µs) of each model and chain that replicas should serve."""

_LINE = re.compile(rb"(-?\d+) (\S\S) (-?\d+) (\S+) (\S+)")
_PREDICTION = re.compile(
    r"(?:/t[1-4])?/(?:v1/models/([^/]+)/predict|v2/models/([^/]+)(/versions/[^/]+)?/infer)/?"
)
_FAILURES = frozenset({429, 500, 502, 503, 504})
# HAProxy's termination states: who ended the request, and in which phase.
_CLIENT_ABORTED = frozenset({b"CQ", b"CC", b"CH"})
_RESPONSE_TRUNCATED = frozenset({b"SD", b"sD", b"PD", b"DD", b"KD", b"ID", b"RD"})
_EXCLUDED, _UPLOADING = b"excluded", b"uploading"


def latency_slos(state: DesiredState) -> Deployed:
    """Returns the latency SLO of each model and chain in a desired state."""
    names = dict.fromkeys((model.name for model in state.models), ServingPolicy("").late_us)
    return names | {policy.model: policy.late_us for policy in state.policies}


class RequestCounts:
    """Counts successful and failed requests per model.

    Only deployed or successfully served names are tracked, which bounds memory use. Redirects and
    client errors are ignored.
    """

    def __init__(self) -> None:
        self._answered = Counter[str]()
        self._failed = Counter[str]()
        self._deployed: Deployed = {}
        self._serving: set[str] = set()

    def deploy(self, deployed: Deployed) -> None:
        """Sets the models and chains whose failures are counted."""
        self._deployed = deployed
        self._serving &= deployed.keys()

    def add(self, log: bytes) -> None:
        """Parses complete log lines and updates the counts."""
        # Most lines are alike, so parsing each distinct one is much faster than parsing all.
        for line, count in Counter(log.split(b"\n")).items():
            if match := _LINE.fullmatch(line):
                status, state, waited_ms, note, path = match.groups()
                self._count(int(status), state, int(waited_ms) * MILLISECOND, note, path, count)

    def totals(self) -> dict[str, tuple[int, int, int]]:
        """Returns the successful, failed and late request counts by model.

        The late count is always 0, because only replicas track late requests.
        """
        successes, failures = self._answered, self._failed
        return {model: (successes[model], failures[model], 0) for model in {*successes, *failures}}

    def _count(
        self, status: int, state: bytes, wait_us: int, note: bytes, path: bytes, count: int
    ) -> None:
        model, has_version = _parse_route(path)
        if not model:
            return
        if state in _CLIENT_ABORTED:
            has_failed = note != _UPLOADING and wait_us >= self._deployed.get(model, 0)
        elif state in _RESPONSE_TRUNCATED:
            has_failed = status == 200 or status in _FAILURES
        elif note == _EXCLUDED:
            return
        elif status == 200:
            self._answered[model] += count
            self._serving.add(model)
            return
        elif status == 404:  # which is the right answer until a new model has been loaded
            has_failed = model in self._serving and not has_version
        else:
            has_failed = status in _FAILURES and not state.startswith((b"C", b"c"))
        if has_failed and model in self._deployed:
            self._failed[model] += count


@lru_cache(maxsize=16_384)
def _parse_route(path: bytes) -> tuple[str, bool]:
    """Returns a path's model name (empty for other routes) and whether it pins a version."""
    # Like a replica, this decodes the whole path, and then the name once more.
    match = _PREDICTION.fullmatch(unquote(path.decode("latin-1")))
    return (unquote(match[1] or match[2]), bool(match[3])) if match else ("", False)
