"""The embedded online store, the only part of ``features.online`` that uses LMDB."""

from tondo.features.online.lmdb.copied import CopiedStore, share
from tondo.features.online.lmdb.store import LmdbStore

__all__ = ["CopiedStore", "LmdbStore", "share"]
