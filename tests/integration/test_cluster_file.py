"""The calls that ``ray up cluster.yaml`` makes, against a simulation of AWS."""

from __future__ import annotations

from pathlib import Path

import boto3
import pytest
import yaml
from ray.autoscaler import tags
from ray.autoscaler._private.commands import _bootstrap_config
from ray.autoscaler._private.providers import _get_node_provider

from tests.servers.storage import storage_server
from tests.support.paths import ROOT


@pytest.mark.thorough
def test_aws_accepts_the_machines_of_the_cluster_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Ray's own calls start one of each kind; `ray down` stops them and keeps their disks."""
    with storage_server(tmp_path) as aws:
        for variable, value in (aws.environment | {"HOME": str(tmp_path)}).items():
            monkeypatch.setenv(variable, value)
        cluster = yaml.safe_load((ROOT / "cluster.yaml").read_text())
        region = cluster["provider"]["region"]
        boto3.client("iam", region).create_instance_profile(InstanceProfileName="tondo")
        ready = _bootstrap_config(cluster, no_config_cache=True)
        provider = _get_node_provider(ready["provider"], ready["cluster_name"])
        for name, kind in ready["available_node_types"].items():
            described = dict.fromkeys(
                [tags.TAG_RAY_NODE_NAME, tags.TAG_RAY_NODE_KIND, tags.TAG_RAY_LAUNCH_CONFIG], name
            )
            provider.create_node(kind["node_config"], described, 1)
        provider.terminate_nodes(provider.non_terminated_nodes({}))
        found = boto3.client("ec2", region).describe_instances()["Reservations"]
        machines = [machine for each in found for machine in each["Instances"]]
    kinds = cluster["available_node_types"].values()
    assert [machine["InstanceType"] for machine in machines] == [
        kind["node_config"]["InstanceType"] for kind in kinds
    ]
    assert {machine["State"]["Name"] for machine in machines} == {"stopped"}
    is_spot = [machine.get("InstanceLifecycle") == "spot" for machine in machines]
    assert is_spot == ["tondo-spot" in kind.get("labels", {}) for kind in kinds]
