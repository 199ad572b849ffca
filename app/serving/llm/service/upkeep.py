"""The control loop's periodic task for a gateway on a cluster without a shared disk."""

from __future__ import annotations

from tondo.app.installation.compose import Platform
from tondo.app.installation.other_nodes import is_home_replicated
from tondo.app.installation.services import GATEWAY, enabled_services


def spread_gateway(platform: Platform) -> bool:
    """Moves the replicas after nodes have joined or left. Returns whether it began a rollout."""
    if not is_home_replicated(platform.home) or GATEWAY not in enabled_services(platform.home):
        return False
    import ray

    from tondo.app.serving.llm.service.assembly import roll_out_replicas
    from tondo.app.serving.llm.service.placement import Placement
    from tondo.genai_gateway.on_ray import DEPLOYMENT_NAME, application_status

    application = application_status()
    deployment = application["deployments"].get(DEPLOYMENT_NAME)
    if deployment is None or application["status"] == "DELETING":
        return False
    if must_move := Placement.of(ray.nodes()).requires_move(deployment):
        roll_out_replicas(platform, str(platform.home.root), wait=False)
    return must_move
