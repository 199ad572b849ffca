"""Decides where a GPU model is scored while its dedicated replicas come and go."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from dataclasses import replace

from tondo.app.serving.deployments.policy.state_machine import Deployment
from tondo.serving.capacity.dedicated_replicas import DELETING, DedicatedAppStatus
from tondo.serving.inputs.policy import ServingPolicy


def has_gpu_replica(deployment: Deployment, apps: Mapping[str, DedicatedAppStatus] | None) -> bool:
    """Whether a deployment has a running GPU replica that is not about to be replaced."""
    app = (apps or {}).get(deployment.model)
    if app is None or not deployment.needs_gpu:
        return False
    return app.running > 0 and app.state != DELETING and app.needs == deployment.needs


def limit_forwarding(
    policies: Iterable[ServingPolicy], gpu_models: Collection[str], *, can_wake: bool = True
) -> tuple[ServingPolicy, ...]:
    """Lets any replica score the models that are not in ``gpu_models``, so that no request fails.

    Requests for a model that scales to zero still wait for a GPU, if they ``can_wake`` a replica.
    """
    return tuple(
        replace(policy, needs_gpu=False)
        if policy.needs_gpu
        and policy.model not in gpu_models
        and not (can_wake and policy.scales_to_zero)
        else policy
        for policy in policies
    )
