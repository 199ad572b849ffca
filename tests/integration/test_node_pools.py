"""Where Ray places replicas and other work on a cluster with a reserved node."""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile

import pytest

from tests.support.paths import ROOT
from tondo.app.installation.cluster import LOOPBACK_ONLY_ENV

_PROGRAM = """
import sys
from pathlib import Path

import ray
import yaml

from tests.support.app.nodes import Nodes
from tondo.serving.capacity import node_pools as pools
from tondo.serving.capacity.dedicated_replicas import ReplicaResources

nodes = Nodes(Path(sys.argv[1]))
reserved = yaml.safe_load(Path("cluster.yaml").read_text())["available_node_types"]["tier-1"]
cpus = reserved["resources"].pop("CPU")
nodes.add(num_cpus=cpus, resources=reserved["resources"], labels=reserved["labels"])
nodes.add(num_cpus=1, labels={pools.POOL_LABEL: "serving"})
nodes.add(num_cpus=1, labels={pools.POOL_LABEL: "batch", "tondo-spot": "true"})
ray.init(address=nodes.address, log_to_driver=False)


@ray.remote(scheduling_strategy="SPREAD")
def current_pool():
    return ray.get_runtime_context().get_node_labels().get("tondo-pool")


def pools_used(**options):
    return set(ray.get([current_pool.options(**options).remote() for _ in range(8)], timeout=120))


for pool in ("", "batch", "tier-1"):
    options = pools.replica_actor_options(ReplicaResources(node_pool=pool), 1)
    assert pools_used(**options) == {pool or "serving"}, pool
assert "tier-1" not in pools_used()
for selector in (pools.UNRESERVED_NODE_SELECTOR, pools.SERVING_NODE_SELECTOR):
    assert "tier-1" not in pools_used(num_cpus=0, label_selector=selector)
nodes.add(num_cpus=0, resources={pools.RESERVED_CPU: 1}, labels={pools.POOL_LABEL: "serving"})
nodes.add(num_cpus=1, labels={pools.POOL_LABEL: "jobs"})
for pool in ("", "serving", "batch", "tier-1"):
    options = pools.replica_actor_options(ReplicaResources(node_pool=pool), 1, True)
    assert pools_used(**options) == {pool or "serving"}, pool
assert "jobs" not in pools_used(num_cpus=0, label_selector=pools.SERVING_NODE_SELECTOR)
ray.shutdown()
"""


@pytest.mark.thorough
@pytest.mark.cluster
@pytest.mark.timeout(400)
def test_a_reserved_node_gets_only_replicas_that_request_it() -> None:
    """The node is configured as in ``cluster.yaml``."""
    with tempfile.TemporaryDirectory(prefix="tondo-ray-", ignore_cleanup_errors=True) as folder:
        command, environment = (
            [sys.executable, "-c", _PROGRAM, folder],
            os.environ | LOOPBACK_ONLY_ENV,
        )
        subprocess.run(command, cwd=ROOT, env=environment, check=True, timeout=360)
