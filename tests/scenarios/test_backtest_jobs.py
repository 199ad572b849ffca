"""A backtest through the control API, with its folds on Ray."""

from __future__ import annotations

from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from tests.support.app.backtest_shop import DELAYED, BacktestShop, sale_rows
from tests.support.app.installation import installed
from tondo.app.client.local import local_store
from tondo.app.installation.compose import Platform
from tondo.app.installation.settings import load_settings

pytestmark = [pytest.mark.thorough, pytest.mark.cluster, pytest.mark.timeout(900)]
_HELPER = """
from tondo.training import steps

def prepare(context):
    return steps.prepare(context)
"""


def test_folds_on_ray_equal_local_ones(tmp_path: Path) -> None:
    shop = BacktestShop.create(tmp_path)
    (shop.project / "helper.py").write_text(_HELPER)
    options = 'prepare=prepare, parameters={"subsample": 0.7}'
    shop.define(DELAYED, options, code="from helper import prepare")
    expected = shop.backtest(predictions=tmp_path / "local.parquet")
    (tmp_path / "team").mkdir()
    with installed(tmp_path / "team", TONDO_HTTP_API="on") as platform:
        store = local_store(Platform(load_settings(environ=platform.environment)))
        store.apply(shop.project)
        store.ingest("sales", pa.Table.from_pylist(sale_rows()))
        platform.tondo("up")
        remote = BacktestShop(platform.api, shop.project, platform.home)
        result = remote.backtest(predictions=tmp_path / "ray.parquet")
    assert (result["on_ray"], result["resumed_folds"]) == (True, 0)
    assert (result["periods"], result["summary"]) == (expected["periods"], expected["summary"])
    assert pq.read_table(tmp_path / "ray.parquet") == pq.read_table(tmp_path / "local.parquet")
