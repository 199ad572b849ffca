"""Proofs, and findings that a project has made errors, stop a derivation before its commit."""

from contextvars import copy_context
from datetime import timedelta

import orjson
import pytest

from tests.support.app.derived_shop import DerivedShop, order_lines
from tondo.app.data.derived.service import ray_job
from tondo.app.data.derived.service.table_run import TableRun
from tondo.app.installation.jobs import files
from tondo.features.findings.reporting import FindingError
from tondo.features.offline.tables.derived_state import read_state

pytestmark = pytest.mark.thorough


def is_derived(shop):
    return read_state(shop.platform.lake(), "lake.baskets") is not None


def test_baskets_with_the_time_of_their_last_line_are_refused_until_acknowledged(tmp_path):
    shop = DerivedShop(tmp_path)
    later = [each | {"ts": each["ts"] + timedelta(minutes=5)} for each in order_lines(range(6))]
    shop.store.ingest("shop/lines", later)
    with pytest.raises(FindingError, match="reveals that nothing followed") as caught:
        shop.store.derive("sales")
    assert not is_derived(shop)
    shop.apply(Project_shop=caught.value.hint.rpartition("apply that: ")[2])
    assert shop.store.derive("sales")["rows"] == 24


def test_a_projects_error_stops_a_scheduled_job_but_no_erasure(tmp_path):
    future = "max(ts) AS ts", "max(ts) + INTERVAL 200 YEAR AS ts"
    shop = DerivedShop(tmp_path, future, Project_shop="findings: {error: [row-selection]}")
    folder = ray_job.job_folders(shop.platform.home) / "job"
    folder.mkdir(parents=True)

    def run(**options):
        request = orjson.dumps(TableRun("baskets", skip_check=True, is_automatic=True, **options))
        return copy_context().run(ray_job.main, str(shop.platform.home.root), "job", request)

    assert (run(), is_derived(shop)) == (1, False)
    error = files.read_error(folder)
    assert isinstance(error, FindingError)
    assert "withheld" not in error.what  # a log must not get details of the rows
    assert (run(is_erasure=True), is_derived(shop)) == (0, True)


def test_a_project_can_forbid_skipping_the_leak_check(tmp_path):
    shop = DerivedShop(tmp_path, Project_shop="findings: {error: [derived-leak-risk]}")
    with pytest.raises(FindingError, match="without the leak check"):
        shop.store.derive("baskets", skip_check=True)
    assert not is_derived(shop)
