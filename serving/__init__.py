"""The prediction service."""

from __future__ import annotations

from tondo.features.system.lazy import lazy_exports

TYPE_CHECKING = False
if TYPE_CHECKING:
    from tondo.serving.models.desired import DesiredModel, DesiredState
    from tondo.serving.models.slots import ModelSlots, SlotStatus
    from tondo.serving.predictor import Loaded, OnlineFeatures, Predictor
    from tondo.serving.replica import Replica

__all__ = [
    "DesiredModel",
    "DesiredState",
    "Loaded",
    "ModelSlots",
    "OnlineFeatures",
    "Predictor",
    "Replica",
    "SlotStatus",
]

if not TYPE_CHECKING:  # a type checker would otherwise accept any attribute name
    __getattr__, __dir__ = lazy_exports(
        "tondo.serving",
        {
            "models.desired": "DesiredModel DesiredState",
            "models.slots": "ModelSlots SlotStatus",
            "predictor": "Loaded OnlineFeatures Predictor",
            "replica": "Replica",
        },
    )
