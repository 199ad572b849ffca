"""Encodes single partials as bytes, reusing recent results.

The sums and means of one column often have equal partials in several windows, and each partial is
written to both a cell and a checkpoint.
"""

from __future__ import annotations

import functools
from collections.abc import Callable

from tondo.features.algebra.bytes import BinaryWriter
from tondo.features.algebra.kinds import Algebra, Count, FloatSum, IntSum, Partial, Variance

Encoder = Callable[[Partial], bytes]
_CACHED_PARTIALS = 256


def get_encoder(algebra: Algebra) -> Encoder:
    """Returns a function that returns the bytes that ``algebra.write`` writes.

    Algebras that get the same function also read and merge partials in the same way.
    """
    return _CACHING_ENCODERS.get(type(algebra)) or _create_encoder(algebra)


def _create_encoder(algebra: Algebra) -> Encoder:
    write = algebra.write

    def encode(partial: Partial) -> bytes:
        out = BinaryWriter()
        write(partial, out)
        return out.done()

    return encode


# These partials consist of integers. Others can be equal but differ in bytes, like 1 and 1.0.
_CACHING_ENCODERS: dict[type, Encoder] = {
    type(algebra): functools.lru_cache(_CACHED_PARTIALS)(_create_encoder(algebra))
    for algebra in (Count(), IntSum("sum"), FloatSum("sum"), Variance("variance"))
}
encode_integer: Callable[[int], bytes] = _CACHING_ENCODERS[Count]
"""Returns the bytes that ``BinaryWriter.integer`` writes."""
