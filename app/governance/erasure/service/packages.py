"""Reports model packages that contain the key. Packages are immutable and cannot be cleaned."""

from __future__ import annotations

from collections.abc import Iterator

import pyarrow.compute as pc

from tondo.app.data.features import load_version_package
from tondo.app.errors import DamagedData
from tondo.app.governance.erasure.service import feature_values
from tondo.app.governance.erasure.service.scope import ErasureScope
from tondo.training.definition.partitions import PARTITION_OUTPUT, partition_source
from tondo.training.package import Package, load_package
from tondo.training.package.output_definitions import (
    gathered_keys,
)


def packages_with_key(scope: ErasureScope) -> Iterator[str]:
    """Yields a message for each version whose sample rows, categories or map keys have the key."""
    platform = scope.platform
    with platform.gallery() as registry:
        for family in registry.families():
            erased = scope.model(family).erased
            has_key_features = feature_values.input_key_features(scope.lineage, family, erased)
            for version in registry.list(family) if has_key_features or erased else ():
                partition_by = str(version.lineage.parameters.get("partition_by", ""))
                if not (has_key_features or partition_by):
                    continue
                if version.framework == "language":  # an adapter has only weights and a template
                    continue
                try:
                    name = (family, version.version)
                    package = load_version_package(platform.artifacts(), registry, name)
                    if package is not None and _has_key(scope, family, package, partition_by):
                        towers = "new towers and " if version.inputs.get("towers") else ""
                        yield (
                            f"model package {version.name} contains the key as a feature value: "
                            f"train {towers}a new version, delete this package "
                            "(see tondo models prune --help), then erase again"
                        )
                except DamagedData as error:
                    yield f"model package {version.name} was not searched: {error.what}"


def _has_key(scope: ErasureScope, family: str, package: Package, partition_by: str = "") -> bool:
    if package.is_refit and _has_key(scope, family, package.held_out(), partition_by):
        return True
    plan = package.manifest.candidates
    if plan and plan.nearest and plan.nearest.digest:  # the copy outlives the two-tower version
        towers = load_package(package.towers, plan.nearest.digest)
        if _has_key(scope, family, towers):
            return True
    values = feature_values.input_key_features(scope.lineage, family, scope.model(family).erased)
    key_columns = {*values, *(keys[0] for keys in scope.model(family).erased if len(keys) == 1)}
    if partition_by and partition_source(package.plan, partition_by) in key_columns:
        values[PARTITION_OUTPUT] = True
    subject = scope.subject.with_key_columns(()).with_feature_columns(values)
    if pc.any(subject.row_mask(package.samples())).as_py():
        return True
    return any(
        subject.is_in({name.replace(":", "__"): strings for name in column.expr.names()})
        for column in package.encoded_columns()
        for strings in (column.categories, gathered_keys(column.expr))
    )
