"""Manages the GenAI Gateway: its keys, spending, prompts, batches and evaluations."""

from typing import TYPE_CHECKING

from tondo.features.system.lazy import lazy_exports

if TYPE_CHECKING:
    from .client import LlmMethods
    from .service.assembly import deploy_gateway
    from .service.hosting.loop import host_language_models
    from .service.hosting.on_ray import forget_deployments
    from .service.prompt_features import AdapterServices
    from .service.prompt_rights import ReadersPublisher
    from .service.upkeep import spread_gateway
else:
    __getattr__, __dir__ = lazy_exports(__name__)
