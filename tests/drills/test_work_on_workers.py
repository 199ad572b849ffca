"""Work on a cluster whose head has no CPUs and shares no disk."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.app import laptop_work as work
from tests.support.app.drill import company, few_servers

LIST_EXCHANGE = """
import os
from tondo.features.system.storage import open_storage
files = open_storage(os.environ["TONDO_STORAGE_URL"]).at("exchange").found()
print(*(file.path for file in files if "/exchange/checkpoints/" not in file.path))
"""


@pytest.mark.release
@pytest.mark.cluster
@pytest.mark.timeout(1_500)
def test_one_small_worker_does_all_the_work(tmp_path: Path) -> None:
    """Its replica leaves room for only one task, so any nested reservation would wait forever."""
    with company(2, few_servers, TONDO_SERVING_REPLICA_CPUS="1.5") as machines:
        head, worker = machines.machines
        machines.start_ray()
        machines.run(0, "tondo", "up", "--address", machines.head)
        key = (head.root() / "tondo" / "keys" / "operator").read_text().strip()
        laptop = work.Laptop(f"http://{worker.address}:8000", key, tmp_path)
        work.create_project(laptop)
        work.load_large(laptop)
        work.join_large(laptop)
        work.derive_tables(laptop)
        work.train_with_ray_job(laptop)
        work.train_with_step_resources(laptop, worker_cpus=3)
        work.tune(laptop)
        work.backtest(laptop)
        assert machines.run(0, "python", "-c", LIST_EXCHANGE).split() == []
        assert list(worker.root().glob("tondo-own-*/**/*.parquet")) == []
