"""Runs the feature store's ingestion, joins and full loads on Ray."""

from typing import TYPE_CHECKING

from tondo.features.system.lazy import lazy_exports

if TYPE_CHECKING:
    from tondo.features.on_ray.ingest import ingest_on_ray
    from tondo.features.on_ray.runner import join_on_ray

__all__ = ["ingest_on_ray", "join_on_ray"]
# Lazy, because the tasks of a full load do not need Ray Data.
__getattr__, __dir__ = lazy_exports(__name__)
