"""Resource management: ``tondo get``, ``describe``, ``why``, ``wait`` and ``delete``."""

from typing import TYPE_CHECKING

from tondo.features.system.lazy import lazy_exports

if TYPE_CHECKING:
    from .client import ResourceMethods
    from .operations import visible_events
    from .service.waiting import wait_for_condition
else:
    __getattr__, __dir__ = lazy_exports(__name__)
