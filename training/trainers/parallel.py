"""Spreads a network over the workers of a process group, with DDP or FSDP."""

from __future__ import annotations

from typing import Any

import torch
from torch import distributed

MIN_SHARDED_WEIGHTS = 100_000
"""A smaller block stays with its parent, since gathering it alone would cost more than it saves."""


def rank_and_size() -> tuple[int, int]:
    """Returns this worker's rank and the number of workers."""
    if not distributed.is_initialized():
        return 0, 1
    return distributed.get_rank(), distributed.get_world_size()


def distribute(module: torch.nn.Module, strategy: str, device: str) -> torch.nn.Module:
    """Moves a module to its device, and returns what to call so that gradients are averaged."""
    workers = rank_and_size()[1]
    if workers == 1:
        return module.to(device)
    if strategy == "ddp":
        # Unused parameters are common in pretrained models. Looking for them also keeps DDP from
        # regrouping the gradients after one step, which would round a resumed run differently.
        return torch.nn.parallel.DistributedDataParallel(
            module.to(device),
            forward_sync_buffers=False,  # the loop does that once in an epoch
            find_unused_parameters=True,
            gradient_as_bucket_view=True,
        )
    from torch.distributed.device_mesh import init_device_mesh
    from torch.distributed.fsdp import fully_shard

    mesh = init_device_mesh(device, (workers,))
    for block in (*reversed(_repeated_blocks(module)), module):  # inner ones first
        fully_shard(block, mesh=mesh, reshard_after_forward=True)
    return module


def _repeated_blocks(module: torch.nn.Module) -> list[torch.nn.Module]:
    """Returns the large items of lists of layers, such as a transformer's blocks."""
    lists = (torch.nn.ModuleList, torch.nn.Sequential)
    blocks = (block for each in module.modules() if isinstance(each, lists) for block in each)
    return [
        block
        for block in dict.fromkeys(blocks)
        if not isinstance(block, torch.nn.ModuleList | torch.nn.ModuleDict)
        and sum(weights.numel() for weights in block.parameters()) >= MIN_SHARDED_WEIGHTS
    ]


def gather(tensor: Any) -> torch.Tensor:
    """Returns a copy of a whole tensor on the CPU. If it is sharded, all workers must call this."""
    whole = tensor.full_tensor() if hasattr(tensor, "full_tensor") else torch.as_tensor(tensor)
    return whole.detach().to("cpu", copy=True).contiguous()


def shard_like(whole: torch.Tensor, target: Any) -> torch.Tensor:
    """Returns this worker's part of a tensor, if ``target`` is sharded and has the same shape."""
    if not hasattr(target, "full_tensor") or whole.shape != target.shape:
        return whole
    from torch.distributed.tensor import distribute_tensor

    return distribute_tensor(whole, target.device_mesh, target.placements, src_data_rank=None)


def sum_over_workers(tensor: torch.Tensor) -> torch.Tensor:
    """Adds up the workers' tensors in place."""
    if rank_and_size()[1] > 1:
        distributed.all_reduce(tensor)
    return tensor


def copy_from_first_worker(*tensors: torch.Tensor) -> None:
    """Overwrites tensors with those of rank 0."""
    for tensor in tensors if rank_and_size()[1] > 1 else ():
        distributed.broadcast(tensor, 0)
