"""Prediction service metrics and feature drift detection."""

from tondo.serving.monitoring.drift import (
    DriftPolicy,
    DriftReport,
    FeatureDrift,
    Histogram,
    check,
    check_segments,
    decile_edges,
    histogram_of,
    psi,
)
from tondo.serving.monitoring.metrics import BatchedMetrics, MetricsExporter

__all__ = [
    "BatchedMetrics",
    "DriftPolicy",
    "DriftReport",
    "FeatureDrift",
    "Histogram",
    "MetricsExporter",
    "check",
    "check_segments",
    "decile_edges",
    "histogram_of",
    "psi",
]
