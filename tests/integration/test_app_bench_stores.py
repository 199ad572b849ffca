"""The store benchmarks at small sizes, with the embedded store and Redis."""

import pytest

from tondo.app.installation.compose import open_platform
from tondo.examples.bench.registry import run_bench
from tondo.examples.bench.store_misses import measure_stores


@pytest.mark.release
def test_a_paused_redis_delays_only_misses(tondo_home, tmp_path):
    settings = open_platform().settings.online
    values, ratios = measure_stores(tmp_path / "stores", settings, 1_000)
    assert values["cached_p99_with_pause_us"] < 150_000 < values["slowest_miss_with_pause_us"]
    assert ratios["redis_miss_cpu_vs_embedded"] > 0
    assert ratios["cassandra_miss_cpu_vs_embedded"] is None


@pytest.mark.release
@pytest.mark.cluster
@pytest.mark.timeout(900)
def test_features_served_under_concurrent_load_match_the_lake(tondo_home):
    values = run_bench(open_platform(), "stores", 5_000)["values"]
    for store in ("embedded", "redis"):
        assert (values[store]["errors"], values[store]["mismatches"]) == (0, 0)
    assert values["redis"]["checked_values"] > values["embedded"]["checked_values"] > 0
