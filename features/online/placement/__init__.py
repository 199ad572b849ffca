"""Spreads views over several online stores, and moves them without downtime."""

from tondo.features.online.placement.locator import Placement
from tondo.features.online.placement.reads import PlacedReads
from tondo.features.online.placement.store import PlacedStore

__all__ = ["PlacedReads", "PlacedStore", "Placement"]
