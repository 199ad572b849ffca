"""Derived tables on a running platform: schedules, the control API and erasure."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.app.derived_shop import KEY, LEAK, DerivedShop, revenue, write_project
from tests.support.app.installation import assert_eventually, installed
from tondo.app.errors import BadInput

pytestmark = [pytest.mark.thorough, pytest.mark.cluster, pytest.mark.timeout(1500)]


def test_jobs_derive_refresh_and_erase(tmp_path: Path) -> None:
    """The error of a job reaches a remote caller with its type and its example row."""
    shop = DerivedShop(
        tmp_path,
        Schedule_d="source: sales, new_data: true",
        Schedule_m="view: selling, new_data: true",
    )
    with installed(tmp_path, TONDO_HTTP_API="on", TONDO_SERVING_REPLICAS="1") as platform:
        platform.tondo("up")

        def last_result(name: str) -> object:
            with shop.platform.catalog() as catalog:
                return catalog.get("Schedule", name).status.detail.get("lastResult")

        assert_eventually(lambda: last_result("d"), 600, "the scheduled derivation")
        assert last_result("d") == "Succeeded", platform.tondo("why", "Schedule/d")
        assert_eventually(lambda: last_result("m"), 300, "the scheduled materialization")
        assert shop.online() == revenue(shop.lines)
        platform.tondo("features", "erase", "customer", "--key", f"customer_id={KEY}", "--yes")
        assert shop.online() == revenue(shop.lines, without=KEY)
        platform.api.apply(write_project(shop.folder, LEAK))
        with pytest.raises(BadInput, match=r"(?s)sees the future.*total="):
            platform.api.derive("sales")
