"""A stream whose partitions move over the nodes of a cluster, as if they never had."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import orjson
import pytest

from tests.conftest import ROOT
from tests.servers.redis import redis_server
from tests.support.app.nodes import PARTITIONS, VERSION, VIEW, settings_of
from tests.support.features.pings import OUTCOMES, heads, undisturbed
from tondo.app.installation.compose import Platform
from tondo.app.installation.settings import load_settings
from tondo.features.offline.lake import OFFSET_COLUMN, PARTITION_COLUMN


@pytest.mark.cluster
@pytest.mark.redis
@pytest.mark.timeout(1_500)
def test_partitions_move_as_nodes_come_and_die(tmp_path: Path) -> None:
    """Over 1, 3 and 2 nodes: each with one worker, the same bytes, every event landed once.

    It takes more than a minute, because each node starts Ray's processes and workers of its own.
    """
    (tmp_path / "redis").mkdir()
    with redis_server(tmp_path / "redis") as redis:
        variables = settings_of(tmp_path, redis.url)
        out = tmp_path / "seen.json"
        ran = subprocess.run([sys.executable, "-m", "tests.support.app.nodes", out],
                             env=os.environ | variables,
                             cwd=ROOT, capture_output=True, text=True, check=False)  # fmt: skip
        assert ran.returncode == 0, ran.stderr[-5_000:]
        found = orjson.loads(out.read_bytes())
        assert [one["workers"] for one in found["seen"]] == [[3], [1, 1, 1], [2, 1]]
        # A worker may outlive its raylet for a moment; whoever moves has let go before.
        assert [one["most"] for one in found["seen"][:2]] == [1, 1]
        platform = Platform(load_settings(None, variables))
        expected, told = undisturbed(
            platform.event_log("pings", PARTITIONS), VIEW, VERSION, tmp_path / "alone"
        )
        assert heads(platform.online(), VERSION) == expected
        assert [{name: one[name] for name in OUTCOMES} for one in found["told"]] == told
        for table, outcomes in (
            ("lake.pings", ["accepted"]),
            ("lake.pings_dead_letters", ["malformed", "duplicates"]),
        ):
            landed = (
                platform.lake().scan(table, columns=[PARTITION_COLUMN, OFFSET_COLUMN]).to_pylist()
            )
            assert len({tuple(row.values()) for row in landed}) == len(landed)
            assert len(landed) == sum(one[name] for one in told for name in outcomes) > 0
