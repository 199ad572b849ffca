"""Erasures find backups by the places in the audit log."""

from __future__ import annotations

import pytest

from tondo.app.cluster.backup.service.restoring import backup_locations
from tondo.app.installation.audit_log.record import PLATFORM_KIND, record_change
from tondo.app.installation.compose import open_platform


@pytest.mark.parametrize(
    "place",
    ["/mnt/a@b", "s3://bucket/a@b", "gs://bucket", "abfss://files@shop.dfs.core.windows.net/ml"],
)
def test_the_place_of_a_backup_is_not_masked_as_a_secret(place: str) -> None:
    """Azure writes its container where other URLs have a user and password."""
    platform = open_platform()
    record_change(platform, PLATFORM_KIND, "backup", "back up", place)
    assert backup_locations(platform) == [place]
