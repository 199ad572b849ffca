"""Which disks are a machine's own."""

from __future__ import annotations

from pathlib import Path

import psutil
import pytest

from tondo.app.installation.disks import is_shared


def test_what_is_not_known_as_its_own_is_shared(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The nearest mount counts, also for a folder that is not there yet."""
    kinds = {"/": "ext4", str(tmp_path / "net"): "nfs4", str(tmp_path / "net/own"): "xfs"}
    mounts = [psutil._ntuples.sdiskpart("", place, kind, "") for place, kind in kinds.items()]
    monkeypatch.setattr(psutil, "disk_partitions", lambda **_: mounts)
    places = ("home", "network", "net/home", "net/own/home")
    assert [is_shared(tmp_path / place) for place in places] == [False, False, True, False]
