"""Online feature storage and retrieval."""

from tondo.features.online.served import NOWHERE, Position, Served

__all__ = ["NOWHERE", "Position", "Served"]
