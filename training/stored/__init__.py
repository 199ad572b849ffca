"""Object storage for files and folders, with a verified local cache on each node."""

from tondo.training.stored.folders import StoredArtifacts, StoredFolders
from tondo.training.stored.near import NearCopies

__all__ = ["NearCopies", "StoredArtifacts", "StoredFolders"]
