"""Addresses for parts of the platform, so that alerts can name them as they name resources."""

from __future__ import annotations

ONLINE_STORE, PREDICTORS = "Platform/online-store", "Platform/predictors"
CATALOG, FRONT_DOOR, DISK = "Platform/catalog", "Platform/front-door", "Platform/disk"
MAINTENANCE, SNAPSHOTS = "Platform/maintenance", "Platform/snapshots"
SERVICES = "Platform/services"
"""What alerts call the parts that are no resources."""
CHECKS = "Platform/checks"
"""The resource name in alerts about the control loop's checks."""
PARTS = (
    ONLINE_STORE,
    PREDICTORS,
    CATALOG,
    FRONT_DOOR,
    DISK,
    SERVICES,
    CHECKS,
    MAINTENANCE,
    SNAPSHOTS,
)
