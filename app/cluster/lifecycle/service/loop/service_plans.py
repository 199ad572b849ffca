"""The plans of the feature services that replicas serve, and how a change of them is noticed."""

from __future__ import annotations

import hashlib
import logging
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from functools import lru_cache
from typing import Any

from tondo.app.errors import TondoError
from tondo.features.definitions.library import Library, resolve
from tondo.features.definitions.serial import to_canonical_json, to_data
from tondo.serving.inputs.policy import ServingPolicy

ServicePlans = tuple[dict[str, Any], ...]
_log = logging.getLogger("tondo.control")


def resolve_plans(library: Library) -> list[dict[str, Any]]:
    """Returns each feature service's plan, skipping services that cannot be resolved yet."""
    plans = []
    for service in sorted(library.services(), key=lambda s: s.name):
        try:
            plans.append(to_data(resolve(library, service)))
        except TondoError as error:
            _log.info("service %s cannot be resolved yet: %s", service.name, error.what)
    return plans


def services_digest(
    services: ServicePlans,
    policies: Iterable[ServingPolicy] = (),
    projects: Mapping[str, str] | None = None,
) -> str:
    """Returns a digest of the feature services, serving policies and project assignments."""
    content = [
        _plans_digest(_SamePlans(services)),
        [policy.data() for policy in policies],
        dict(projects or {}),
    ]
    return hashlib.sha256(to_canonical_json(content)).hexdigest()[:16]


@dataclass(frozen=True, slots=True, eq=False)
class _SamePlans:
    """Compares plans by identity, since they are kept for as long as they do not change."""

    plans: ServicePlans

    def __eq__(self, other: object) -> bool:
        return isinstance(other, _SamePlans) and [*map(id, self.plans)] == [*map(id, other.plans)]

    def __hash__(self) -> int:
        return len(self.plans)


@lru_cache(maxsize=2)  # the desired and the pushed
def _plans_digest(services: _SamePlans) -> str:
    return hashlib.sha256(to_canonical_json(list(services.plans))).hexdigest()
