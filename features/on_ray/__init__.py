"""Runs the feature store's ingestion and join jobs on Ray Data."""

from tondo.features.on_ray.ingest import ingest_on_ray
from tondo.features.on_ray.runner import join_on_ray

__all__ = ["ingest_on_ray", "join_on_ray"]
