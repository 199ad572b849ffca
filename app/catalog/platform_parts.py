"""Resource-style addresses that identify platform components in alerts."""

from __future__ import annotations

ONLINE_STORE, PREDICTORS = "Platform/online-store", "Platform/predictors"
CATALOG, FRONT_DOOR, DISK = "Platform/catalog", "Platform/front-door", "Platform/disk"
MAINTENANCE, SNAPSHOTS = "Platform/maintenance", "Platform/snapshots"
FOLLOWERS, REGION = "Platform/followers", "Platform/region"
SERVICES = "Platform/services"
"""Alert subjects for platform components, which are not catalog resources."""
CHECKS = "Platform/checks"
"""The subject of alerts about the control loop's checks."""
PLATFORM_COMPONENTS = (
    ONLINE_STORE,
    PREDICTORS,
    CATALOG,
    FRONT_DOOR,
    DISK,
    SERVICES,
    CHECKS,
    MAINTENANCE,
    SNAPSHOTS,
    FOLLOWERS,
    REGION,
)
