"""Predictions outside the cluster: ``tondo.load`` and ``tondo serve``."""

from typing import TYPE_CHECKING

from tondo.features.system.lazy import lazy_exports

if TYPE_CHECKING:
    from .service.embedded import LocalModel, load
else:
    __getattr__, __dir__ = lazy_exports(__name__)
