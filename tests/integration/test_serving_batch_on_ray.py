"""Large work on the cluster: the same rows and predictions as in one process."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from uuid import UUID

import pyarrow.parquet as pq
import pytest

from tests.support.app.batch_predictions import platform, predict, spine, version
from tests.support.training.learnable_flights import flights_library, flights_plan
from tondo.app.data.features.service import large_work
from tondo.app.data.features.service.ingest import ingest_source
from tondo.app.data.features.service.retrieval import JoinOptions, join
from tondo.app.installation.cluster import Cluster, write_cluster
from tondo.app.installation.compose import Platform
from tondo.features.offline import outputs
from tondo.features.system.storage import Storage
from tondo.training.gallery import ModelVersion

__all__ = ["platform", "version"]


@pytest.mark.thorough
@pytest.mark.parametrize("exchange", ["", "file://{}/exchange"], ids=["shared disk", "own disks"])
def test_a_cluster_does_what_one_process_does(
    ray_session: None,
    platform: Platform,
    version: ModelVersion,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    exchange: str,
) -> None:
    """If the work is large, workers ingest, join and score, and the rows come back in order."""
    rows, landings, told = tmp_path / "rows.parquet", tmp_path / "new.parquet", list[str]()
    pq.write_table(spine(), rows)
    pq.write_table(platform.lake().scan("lake.landings"), landings)

    def advance(stage: str, done: int, total: int) -> None:
        told.append(stage)

    def made(name: str) -> list[Path]:
        joined, scored = (tmp_path / f"{name}-{part}.parquet" for part in ("joined", "scored"))
        join(platform, flights_plan(), JoinOptions(rows, "event_time"), joined, advance)
        predict(platform, version, rows, scored, advance=advance)
        return [joined, scored]

    here = made("here")
    assert "join:late join bucket" not in told
    write_cluster(platform.home.cluster, Cluster("here", "auto", "", str(platform.home.root), {}))
    monkeypatch.setattr(large_work, "LARGE_ROWS", 0)
    monkeypatch.setattr(Platform, "exchange", lambda _: exchange.format(tmp_path))
    # An object storage needs no folders, but this disk does: the same one each time.
    monkeypatch.setattr(outputs, "uuid", SimpleNamespace(uuid4=lambda: UUID(int=0)))
    monkeypatch.setattr(Storage, "clear", lambda _: None)
    (tmp_path / "exchange" / UUID(int=0).hex).mkdir(parents=True)
    for ours, theirs in zip(here, made("there"), strict=True):
        assert pq.read_table(theirs).equals(pq.read_table(ours))
    joined_for_a_check = large_work.join_in_small_tasks(
        platform, flights_plan(), spine(), "event_time"
    )
    assert joined_for_a_check.to_pylist() == pq.read_table(here[0]).to_pylist()
    done = ingest_source(
        platform,
        flights_library(),
        "landings",
        [landings],
        again=True,
        allow_duplicates=True,
        advance=advance,
    )
    assert done["rows"] == 4
    stages = {"ingest:landings stage", "join:late join bucket", "predictions predict"}
    assert stages <= {*told}, "Ray Data did it"
