"""Approximate distinct counts using HyperLogLog with 4,096 registers.

A register holds the highest rank of its values. A maximum does not depend on the order or
partitioning of the values, so all engines produce the same bytes. The estimator is Ertl's improved
one (arXiv:1702.01284, algorithm 6): it needs no table and no logarithm, only arithmetic that every
machine rounds alike. Its standard error is 1.04 / √4096 = 1.6 %.

A CPC sketch would be about 40 % smaller for the same error, but from Python it takes one value per
call, and every hop would need a union to make its bytes canonical.
"""

from __future__ import annotations

from hashlib import blake2b
from typing import Any

import numpy as np
from numpy.typing import NDArray

from tondo.features.algebra.bytes import BinaryReader, BinaryWriter, damaged_partial_error
from tondo.features.algebra.collections import nan_to_none
from tondo.features.algebra.interface import Algebra, EventOrder, Partial

Registers = NDArray[np.uint8]
Floats = NDArray[np.float64]

_PRECISION_BITS = 12
REGISTER_COUNT = 1 << _PRECISION_BITS
_RANK_BITS = 64 - _PRECISION_BITS
RANK_COUNT = _RANK_BITS + 2
"""The number of possible register values, from 0 (empty) to 53."""
_PAIR_DTYPE = np.dtype([("register", "<u2"), ("rank", "u1")])
_MAX_SPARSE_REGISTERS = REGISTER_COUNT // _PAIR_DTYPE.itemsize
"""The maximum number of nonzero registers for which the sparse encoding saves space."""
_ALPHA = 0.7213475204444817  # 1 / (2 ln 2)


class HyperLogLog(Algebra):
    """A HyperLogLog sketch, stored as sparse (register, rank) pairs or a dense array of ranks."""

    def empty(self) -> Partial:
        return b""

    def add(self, partial: Partial, value: Any, order: EventOrder) -> Partial:
        register, rank = register_and_rank(value)
        registers = _unpack_registers(partial)
        if registers[register] >= rank:
            return partial
        registers[register] = rank
        return _pack_registers(registers)

    def merge(self, a: Partial, b: Partial) -> Partial:
        if not a or not b:
            return a or b
        return _pack_registers(np.maximum(_unpack_registers(a), _unpack_registers(b)))

    def finish(self, partial: Partial) -> int:
        if not partial:
            return 0
        counts = np.bincount(_unpack_registers(partial), minlength=RANK_COUNT)
        return int(estimate_cardinalities(counts[np.newaxis, :])[0])

    def write(self, partial: Partial, out: BinaryWriter) -> None:
        out.raw(partial)

    def read(self, data: BinaryReader) -> Partial:
        return _validate_sketch(data.raw())


def register_and_rank(value: Any) -> tuple[int, int]:
    """Hashes a value to a register and a rank; rank n ≥ 1 has probability 2⁻ⁿ."""
    writer = BinaryWriter()
    writer.value(nan_to_none(value))
    digest = int.from_bytes(blake2b(writer.done(), digest_size=8).digest(), "big")
    rank_bits = digest & ((1 << _RANK_BITS) - 1)
    return digest >> _RANK_BITS, _RANK_BITS - rank_bits.bit_length() + 1


def estimate_cardinalities(counts: NDArray[np.int64]) -> NDArray[np.int64]:
    """Estimates one distinct count per row of ``counts``.

    Each row is a histogram of a sketch's register ranks, from 0 to 53.
    """
    histograms = counts.astype(np.float64)
    total = REGISTER_COUNT * _tau(1.0 - histograms[:, -1] / REGISTER_COUNT)
    for rank in range(_RANK_BITS, 0, -1):
        total = 0.5 * (total + histograms[:, rank])
    total = total + REGISTER_COUNT * _sigma(histograms[:, 0] / REGISTER_COUNT)
    return np.floor(_ALPHA * REGISTER_COUNT * REGISTER_COUNT / total + 0.5).astype(np.int64)


def _sigma(x: Floats) -> Floats:
    """Computes Ertl's σ(x) = x + Σ 2ᵏ⁻¹ x^(2ᵏ), k ≥ 1, to convergence. σ(1) is infinite."""
    total, power, previous_total = x.copy(), 1.0, np.full_like(x, -1.0)
    total[x == 1.0] = np.inf
    while not np.array_equal(total, previous_total):
        x, previous_total = x * x, total
        total, power = total + x * power, power * 2.0
    return total


def _tau(x: Floats) -> Floats:
    """Computes Ertl's τ(x) = (1 − x − Σ 2⁻ᵏ (1 − x^(2⁻ᵏ))²) / 3, k ≥ 1, to convergence."""
    is_boundary = (x == 0.0) | (x == 1.0)
    total, power, previous_total = 1.0 - x, 1.0, np.full_like(x, -1.0)
    while not np.array_equal(total, previous_total):
        x, previous_total, power = np.sqrt(x), total, power * 0.5
        total = total - (1.0 - x) * (1.0 - x) * power
    return np.where(is_boundary, 0.0, total / 3.0)


def _unpack_registers(partial: bytes) -> Registers:
    if len(partial) == REGISTER_COUNT:
        return np.frombuffer(partial, dtype=np.uint8).copy()
    pairs = np.frombuffer(partial, dtype=_PAIR_DTYPE)
    registers = np.zeros(REGISTER_COUNT, dtype=np.uint8)
    registers[pairs["register"]] = pairs["rank"]
    return registers


def _pack_registers(registers: Registers) -> bytes:
    indexes = np.flatnonzero(registers)
    if len(indexes) > _MAX_SPARSE_REGISTERS:
        return registers.tobytes()
    pairs = np.empty(len(indexes), dtype=_PAIR_DTYPE)
    pairs["register"], pairs["rank"] = indexes, registers[indexes]
    return pairs.tobytes()


def _validate_sketch(partial: bytes) -> bytes:
    if len(partial) != REGISTER_COUNT:
        pair_count, remainder = divmod(len(partial), _PAIR_DTYPE.itemsize)
        if remainder or pair_count > _MAX_SPARSE_REGISTERS:
            raise damaged_partial_error()
        if (np.frombuffer(partial, dtype=_PAIR_DTYPE)["register"] >= REGISTER_COUNT).any():
            raise damaged_partial_error()
    registers = _unpack_registers(partial)
    if registers.max(initial=0) >= RANK_COUNT or _pack_registers(registers) != partial:
        raise damaged_partial_error()
    return partial
