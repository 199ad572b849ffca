"""A replica serves its model on its GPU, or reports why not. No real GPU is involved."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import numpy as np
import onnxruntime
import pytest
import torch
from onnx.helper import make_node

from tests.support.training.made_packages import store
from tests.support.training.networks import onnx_package, torch_package
from tondo.app.catalog.deployment_status import ReplicaModelReport, VersionCandidate
from tondo.app.cluster.lifecycle.service.replica import create_replica
from tondo.app.installation.compose import open_platform
from tondo.app.serving.deployments.policy.state_machine import _load_status
from tondo.serving.models.desired import DesiredModel, DesiredState
from tondo.serving.models.slots import SlotStatus
from tondo.serving.monitoring.metrics import NullExporter
from tondo.serving.replica import Replica
from tondo.training.artifacts import LocalArtifacts
from tondo.training.package import Package, load_package
from tondo.training.package.devices import GpuRefused

CUDA = "CUDAExecutionProvider"
ROW = np.ones((1, 1), np.float32)


def tree_package(folder: Path) -> Package:
    root, digest = store(folder)
    return load_package(LocalArtifacts(root).path(digest), digest)


@pytest.fixture
def gpu_replica(tmp_path: Path) -> Iterator[Replica]:
    platform = open_platform(home=tmp_path / "home")
    with closing(create_replica(platform, NullExporter(), pool="late", has_gpu=True)) as replica:
        yield replica


@pytest.fixture
def moves(monkeypatch: pytest.MonkeyPatch) -> list[tuple[Any, Any]]:
    """Makes PyTorch report a GPU, and records where tensors are sent. They stay on the CPU."""
    targets, move = [], torch.Tensor.to

    def record(tensor: Any, device: Any, *options: Any) -> Any:
        if not options:
            return move(tensor, device)
        targets.append((str(device), options[0]))
        return move(tensor, "cpu", *options)

    monkeypatch.setattr(torch.cuda, "is_available", lambda: True)
    monkeypatch.setattr(torch.Tensor, "to", record)
    return targets


def deploy(replica: Replica, package: Package, version: int, name: str = "late") -> SlotStatus:
    model = DesiredModel(name, version, str(package.path), package.digest)
    return replica.set_models(DesiredState((model,), (), version))[0]


@pytest.mark.parametrize(
    ("build", "reason"),
    [(tree_package, "tree models"), (torch_package, "PyTorch cannot"), (onnx_package, "no CUDA")],
)
def test_an_unused_gpu_fails_the_rollout_but_no_request(
    gpu_replica: Replica, tmp_path: Path, build: Any, reason: str
) -> None:
    status = deploy(gpu_replica, build(tmp_path), 1)
    report = ReplicaModelReport(status.serving, status.digest, status.ready, status.reason)
    _, verdict = _load_status("late", VersionCandidate(1, status.digest), [{"late": report}])
    assert verdict is not None
    assert reason in verdict.refused
    assert "remove gpus" in verdict.refused
    assert not status.transient
    assert len(gpu_replica.predictor.model("late").predict(ROW)) == 1
    state = gpu_replica.predictor.loaded
    gpu_replica.slots.retry_loads()
    assert gpu_replica.predictor.loaded is state


def test_a_refused_version_does_not_replace_one_on_the_gpu(
    gpu_replica: Replica, tmp_path: Path, moves: list[Any]
) -> None:
    assert deploy(gpu_replica, torch_package(tmp_path), 1).ready
    assert {dtype for device, dtype in moves if device == "cuda"} == {torch.float32}
    status = deploy(gpu_replica, tree_package(tmp_path), 2)
    assert (status.ready, status.serving) == (False, 1)
    assert "tree models" in status.reason


def test_other_models_do_not_take_the_gpu(
    gpu_replica: Replica, tmp_path: Path, moves: list[Any]
) -> None:
    name = "late_fallback"
    deploy(gpu_replica, torch_package(tmp_path), 1, name)
    asyncio.run(gpu_replica.predictor.answered(lambda predictor: predictor.model(name)))
    assert {device for device, _ in moves} == {"cpu"}


@pytest.mark.filterwarnings("ignore:Specified provider")
def test_onnx_runtime_may_not_fall_back(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    package = onnx_package(tmp_path)
    monkeypatch.setattr(onnxruntime, "get_available_providers", lambda: [CUDA])
    with pytest.raises(GpuRefused, match="could not start CUDA"):
        package.open_runtime("cuda")
    monkeypatch.setattr(onnxruntime.InferenceSession, "get_providers", lambda self: [CUDA])
    assert package.open_runtime("cuda").predict(ROW) == [-1]


def test_onnx_models_without_cuda_kernels_are_refused(tmp_path: Path) -> None:
    node = make_node("LinearRegressor", ["x"], ["y"], domain="ai.onnx.ml", coefficients=[2.0])
    with pytest.raises(GpuRefused, match="LinearRegressor only on the CPU"):
        onnx_package(tmp_path, node).open_runtime("cuda")
