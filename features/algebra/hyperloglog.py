# compiled with mypyc
"""Approximate distinct counts using HyperLogLog with 4,096 registers.

A register holds the highest rank of its values. A maximum does not depend on the order or
partitioning of the values, so all engines produce the same bytes. The estimator is Ertl's improved
one (arXiv:1702.01284, algorithm 6): it needs no table and no logarithm, only arithmetic that every
machine rounds alike. Its standard error is 1.04 / √4096 = 1.6 %.

A CPC sketch would be about 40 % smaller for the same error, but from Python it takes one value per
call, and every hop would need a union to make its bytes canonical.
"""

from __future__ import annotations

import math
from hashlib import blake2b
from typing import Any, Final, final

from librt.strings import (
    BytesWriter,
    read_i64_be,
    read_i64_le,
    read_u16_le,
    write_i64_le,
    write_u16_le,
)
from librt.vecs import vec
from mypy_extensions import i64, u8, u16

from tondo.features.algebra.bytes import BinaryReader, BinaryWriter, damaged_partial_error
from tondo.features.algebra.collections import nan_to_none
from tondo.features.algebra.interface import Algebra, EventOrder

REGISTER_COUNT: Final = 4_096
_RANK_BITS: Final = 52
"""The bits of a hash that do not choose the register."""
RANK_COUNT: Final = _RANK_BITS + 2
"""The number of possible register values, from 0 (empty) to 53."""
PAIR_BYTES: Final = 3
"""A register's number takes two bytes, and its rank one."""
RANK_SHIFT: Final = 6
PAIR_SHIFT: Final = RANK_SHIFT + 12
"""The bits that a rank takes in a packed number, and those of a register with its rank."""
_RANK_MASK: Final = (1 << RANK_SHIFT) - 1
_ALPHA: Final = 0.7213475204444817  # 1 / (2 ln 2)
_EMPTY_HASH: Final = blake2b(digest_size=8)


@final
class HyperLogLog(Algebra):
    """A sketch is its sorted (register, rank) pairs or, if shorter, every register's rank."""

    def empty(self) -> bytes:
        return b""

    def add(self, partial: bytes, value: Any, order: EventOrder) -> bytes:
        return self.merge(partial, hash_values([value]))

    def merge(self, a: bytes, b: bytes) -> bytes:
        if len(a) == 0 or len(b) == 0:
            return a if len(a) else b
        if len(a) == REGISTER_COUNT or len(b) == REGISTER_COUNT:
            return _merge_dense(a, b) if len(a) == REGISTER_COUNT else _merge_dense(b, a)
        out = BytesWriter()
        i: i64 = 0
        j: i64 = 0
        while i < len(a) or j < len(b):
            x, y = _register_at(a, i), _register_at(b, j)
            write_u16_le(out, u16(min(x, y)))
            out.append(u8(max(a[i + 2] if x <= y else 0, b[j + 2] if y <= x else 0)))
            i += PAIR_BYTES if x <= y else 0
            j += PAIR_BYTES if y <= x else 0
        return to_sketch(out.getvalue())

    def finish(self, partial: bytes) -> int:
        counts = vec[i64]([0] * RANK_COUNT)
        step: i64 = 1 if len(partial) == REGISTER_COUNT else PAIR_BYTES
        for index in range(i64(len(partial)) // step):
            counts[partial[index * step + step - 1]] += 1
        counts[0] += REGISTER_COUNT - i64(len(partial)) // step
        return estimate(counts)

    def write(self, partial: bytes, out: BinaryWriter) -> None:
        out.raw(partial)

    def read(self, data: BinaryReader) -> bytes:
        sketch = data.raw()
        if not (_is_dense(sketch) if len(sketch) >= REGISTER_COUNT else _is_sparse(sketch)):
            raise damaged_partial_error()
        return sketch


def hash_values(values: list[Any]) -> bytes:
    """Hashes each value to a (register, rank) pair; rank n ≥ 1 has probability 2⁻ⁿ."""
    encoded, out, start = BinaryWriter(), BytesWriter(), _EMPTY_HASH.copy
    for value in values:
        encoded.value(nan_to_none(value))
        hasher = start()
        hasher.update(encoded.done())
        bits = read_i64_be(hasher.digest(), 0)
        write_u16_le(out, u16(bits >> _RANK_BITS & REGISTER_COUNT - 1))
        out.append(u8(_RANK_BITS + 1 - int(bits & (1 << _RANK_BITS) - 1).bit_length()))
    return out.getvalue()


def to_sketch(pairs: bytes) -> bytes:
    """Returns the sketch with these sorted pairs."""
    return pairs if len(pairs) < REGISTER_COUNT else _merge_dense(bytes(REGISTER_COUNT), pairs)


def estimate(counts: vec[i64], top: i64 = _RANK_BITS) -> int:
    """Estimates the distinct count from the number of registers with each rank.

    ``top`` saves time if no register has a higher rank.
    """
    total = REGISTER_COUNT * _tau(1.0 - float(counts[_RANK_BITS + 1]) / REGISTER_COUNT)
    for rank in range(min(top, i64(_RANK_BITS)), 0, -1):
        total = 0.5 * (total + float(counts[rank]))
    total = total + REGISTER_COUNT * _SIGMAS[counts[0]]
    if total == 0:  # every register has the highest rank
        raise damaged_partial_error()
    return int(_ALPHA * REGISTER_COUNT * REGISTER_COUNT / total + 0.5)


def estimate_in_turn(entries: bytes, exits: bytes, size: i64) -> bytes:
    """Returns an estimate for each of ``size`` queries. All numbers are little-endian int64.

    ``entries`` and ``exits`` are sorted. They have a number for each event, whose bits are a query,
    a register and a rank. The event counts from its entry's query until before its exit's.
    """
    counts, out, value = vec[i64]([0] * RANK_COUNT), BytesWriter(), 0
    counts[0] = REGISTER_COUNT
    registers = vec[i64]([0] * REGISTER_COUNT)
    events_by_pair = vec[i64]([0] * (1 << PAIR_SHIFT))
    i: i64 = 0
    j: i64 = 0
    top: i64 = 0
    for query in range(size):
        start, has_changed = query << PAIR_SHIFT, False
        while i < len(entries) and (pair := read_i64_le(entries, i) - start) < 1 << PAIR_SHIFT:
            events_by_pair[pair] += 1
            rank, old_rank = pair & _RANK_MASK, registers[pair >> RANK_SHIFT]
            if rank > old_rank:
                counts[old_rank] -= 1
                counts[rank] += 1
                registers[pair >> RANK_SHIFT], top, has_changed = rank, max(top, rank), True
            i += 8
        while j < len(exits) and (pair := read_i64_le(exits, j) - start) < 1 << PAIR_SHIFT:
            events_by_pair[pair] -= 1
            if not events_by_pair[pair] and pair & _RANK_MASK == registers[pair >> RANK_SHIFT]:
                counts[pair & _RANK_MASK] -= 1
                while pair & _RANK_MASK and not events_by_pair[pair]:
                    pair -= 1
                counts[pair & _RANK_MASK] += 1
                registers[pair >> RANK_SHIFT], has_changed = pair & _RANK_MASK, True
            j += 8
        if has_changed:
            while top and not counts[top]:
                top -= 1
            value = estimate(counts, top)
        write_i64_le(out, value)
    return out.getvalue()


def _sigma(x: float) -> float:
    """Computes Ertl's σ(x) = x + Σ 2ᵏ⁻¹ x^(2ᵏ), k ≥ 1, to convergence. σ(1) is infinite."""
    total, power, previous = math.inf if x == 1.0 else x, 1.0, -1.0
    while total != previous:
        x, previous = x * x, total
        total, power = total + x * power, power * 2.0
    return total


def _tau(x: float) -> float:
    """Computes Ertl's τ(x) = (1 − x − Σ 2⁻ᵏ (1 − x^(2⁻ᵏ))²) / 3, k ≥ 1, to convergence."""
    if x == 0.0 or x == 1.0:
        return 0.0
    total, power, previous = 1.0 - x, 1.0, -1.0
    while total != previous:
        x, previous, power = math.sqrt(x), total, power * 0.5
        total = total - (1.0 - x) * (1.0 - x) * power
    return total / 3.0


_SIGMAS: Final[list[float]] = [_sigma(n / REGISTER_COUNT) for n in range(REGISTER_COUNT + 1)]
"""By the number of empty registers."""


def _register_at(pairs: bytes, offset: i64) -> i64:
    """Past the end, it is higher than any register."""
    return i64(read_u16_le(pairs, offset)) if offset < len(pairs) else REGISTER_COUNT


def _merge_dense(dense: bytes, other: bytes) -> bytes:
    out = BytesWriter()
    out.write(dense)
    if len(other) == REGISTER_COUNT:
        for register in range(i64(REGISTER_COUNT)):
            out[register] = u8(max(dense[register], other[register]))
    else:
        for index in range(i64(len(other)) // PAIR_BYTES):
            register = _register_at(other, index * PAIR_BYTES)
            out[register] = u8(max(dense[register], other[index * PAIR_BYTES + 2]))
    return out.getvalue()


def _is_sparse(sketch: bytes) -> bool:
    last: i64 = -1
    for index in range(i64(len(sketch)) // PAIR_BYTES):
        register, rank = _register_at(sketch, index * PAIR_BYTES), sketch[index * PAIR_BYTES + 2]
        if not (last < register < REGISTER_COUNT and 0 < rank < RANK_COUNT):
            return False
        last = register
    return len(sketch) % PAIR_BYTES == 0


def _is_dense(sketch: bytes) -> bool:
    used: i64 = 0
    for index in range(i64(len(sketch))):
        if sketch[index] >= RANK_COUNT:
            return False
        used += 1 if sketch[index] else 0
    return len(sketch) == REGISTER_COUNT and used * PAIR_BYTES > REGISTER_COUNT
