"""Planted leaks are named and honest tables pass, on data of many shapes."""

from __future__ import annotations

import pytest

from tests.support.features.leak_cases import HONEST, LEAKS, OTHER_MISTAKES
from tests.support.features.leak_shop import Shape, Shop, sql_source
from tondo.features.durations import HOUR, SECOND

pytestmark = pytest.mark.thorough

CASES = LEAKS | HONEST | OTHER_MISTAKES
RARE = Shape(seed=1, baskets=2_000, customers=200, days=60, share=0.001)
MORE_SHAPES = {
    "dense": Shape(seed=2, baskets=3_000, customers=20, days=10, share=0.3, tick=SECOND),
    "tiny": Shape(seed=3, baskets=30, customers=5, days=20, share=0.2),
    "hourly": Shape(seed=4, baskets=3_000, customers=300, days=14, share=0.05, tick=HOUR),
    "large": Shape(seed=5, baskets=200_000, customers=20_000, days=30, share=0.0001),
}


@pytest.fixture(
    scope="module",
    params=[
        pytest.param(RARE, id="rare"),
        *(pytest.param(s, id=name, marks=pytest.mark.release) for name, s in MORE_SHAPES.items()),
    ],
)
def shop(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Shop:
    return Shop(tmp_path_factory.mktemp("shop")).generate(request.param)


@pytest.mark.parametrize("name", CASES)
def test_each_table_gets_the_right_verdict(shop: Shop, name: str) -> None:
    shop.assert_verdict(sql_source(name, CASES[name]), CASES[name].error)
