"""Feature discovery: listing, search and lineage."""

from typing import TYPE_CHECKING

from tondo.features.system.lazy import lazy_exports

if TYPE_CHECKING:
    from .client import DiscoveryMethods
    from .results import LineageGraph, LineageLink, LineageNode
else:
    __getattr__, __dir__ = lazy_exports(__name__)
