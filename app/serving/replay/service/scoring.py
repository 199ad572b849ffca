"""Loads model versions for a replay, and compares values and scores exactly."""

from __future__ import annotations

from dataclasses import replace

import numpy as np
import pyarrow as pa

from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.features.batch.queries import Mask, to_contiguous
from tondo.features.derived.side_tables import locate_plan
from tondo.features.online.consistency import equal_mask
from tondo.training.gallery import ModelVersion
from tondo.training.package import Package, load_package
from tondo.training.package.arrays import Floats


def load_version(
    platform: MetadataAndLake, family: str, reference: int | str, tower: str = ""
) -> tuple[ModelVersion, Package]:
    """Returns a version and its package, or that of one tower. Raises NotFound."""
    with platform.gallery() as gallery:
        version = gallery.get(family, reference)
    digest = version.package(tower)
    package = load_package(platform.artifacts().path(digest), digest)
    manifest = replace(package.manifest, plan=locate_plan(platform.lake(), package.plan))
    return version, replace(package, manifest=manifest)


def different_values(old: pa.ChunkedArray, new: pa.Array) -> Mask:
    """Marks the rows whose feature values differ. Null equals null, and NaN equals NaN."""
    values, new = to_contiguous(old), new.cast(old.type)
    if values.equals(new):
        return np.zeros(len(new), dtype=bool)
    both_null = np.asarray(values.is_null()) & np.asarray(new.is_null())
    return np.asarray(~(equal_mask(values, new) | both_null))


def different_scores(old: Floats, new: Floats) -> Mask:
    """Marks the rows in which any number differs. NaN equals NaN."""
    differs = (old != new) & ~(np.isnan(old) & np.isnan(new))
    return np.asarray(differs if differs.ndim == 1 else differs.any(axis=1))
