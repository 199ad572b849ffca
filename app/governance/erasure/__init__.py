"""Erases all data about one entity and records a proof of erasure."""

from typing import TYPE_CHECKING

from tondo.features.system.lazy import lazy_exports

if TYPE_CHECKING:
    from .service.followers import ErasedRows, record_confirmation
    from .service.inventory import read_inventory
    from .service.job import clean
    from .service.key_recovery import recover_keys
    from .service.proof import read_proof, read_proofs
    from .service.scope import ErasureScope
else:
    __getattr__, __dir__ = lazy_exports(__name__)
