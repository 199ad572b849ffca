"""Turns off the usage reports that Tondo's libraries send by default."""

from __future__ import annotations

import os

NO_TELEMETRY_ENV = {
    "HF_HUB_DISABLE_TELEMETRY": "1",
    "MLFLOW_DISABLE_TELEMETRY": "true",
    "ORT_DISABLE_TELEMETRY": "1",
}
"""Libraries read these variables once, when they are imported."""

NO_RAY_REPORTS_ENV = {
    "RAY_USAGE_STATS_ENABLED": "0",
    # Ray reports that its statistics are off. Without an address, that fails before it connects.
    "RAY_USAGE_STATS_REPORT_URL": "",
}
"""For nodes that others start with ``ray start``, where Tondo cannot patch Ray."""


def disable_telemetry() -> None:
    """Sets the variables in this process and its children, unless the user has set them."""
    for name, value in NO_TELEMETRY_ENV.items():
        os.environ.setdefault(name, value)
