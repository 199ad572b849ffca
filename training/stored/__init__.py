"""Object storage for files and folders, with a verified local cache on each node."""

from tondo.training.stored.folders import StoredArtifacts, StoredFolders
from tondo.training.stored.local_cache import LocalCopyCache

__all__ = ["LocalCopyCache", "StoredArtifacts", "StoredFolders"]
