"""Plan warnings for definitions that seem to mix up time units."""

from __future__ import annotations

from collections.abc import Sequence

from tondo.app.catalog.resources import Resource
from tondo.features.definitions.mistakes.units import UnitWarnings


class UnitChecker(UnitWarnings):
    """Detects time unit mistakes in the applied and the planned resources."""

    def __init__(
        self, old_resources: Sequence[Resource], new_resources: Sequence[Resource]
    ) -> None:
        new_definitions = {r.address: d for r in new_resources if (d := r.definition) is not None}
        specs = {r.address: r.spec for r in new_resources if r.address in new_definitions}
        changed_resources = [
            r for r in old_resources if r.address in new_definitions and r.spec != specs[r.address]
        ]
        super().__init__({r.address: r.definition for r in changed_resources}, new_definitions)
