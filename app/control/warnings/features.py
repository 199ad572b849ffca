"""Plan warnings for feature definitions that are valid but likely to be mistakes."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from tondo.app.catalog.resources import Resource
from tondo.features.definitions.mistakes.features import definition_warnings
from tondo.features.findings import Finding


def feature_warnings(resources: Iterable[Resource]) -> Iterator[Finding]:
    """Yields warnings about likely mistakes in the resources' feature definitions."""
    return definition_warnings([(each.address, each.definition) for each in resources])
