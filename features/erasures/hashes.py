"""The erased keys of one entity, as keyed hashes with the times of their erasures."""

from __future__ import annotations

import secrets
import zlib
from base64 import b64decode, b64encode
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from hashlib import blake2b, shake_256

import numpy as np
import numpy.typing as npt
import orjson
import pyarrow as pa

from tondo.features.erasures.key_text import key_texts

Times = npt.NDArray[np.int64]
NO_TIME = np.iinfo(np.int64).min
"""Stands for the time of a row that has none."""
_BUCKETS = 1 << 20


@dataclass(frozen=True)
class KeyHashes:
    """Without ``secret``, the stored form says nothing about a key. Times are in UTC µs.

    Attributes:
        erased_at: The time of the last erasure, by the hash of the key.
        readmitted_at: The time from which the key's rows without times are accepted again.
        future_events: The event time of each erased row that was dated after its erasure, by the
            hash of that time and its key.
        buckets: Short checksums of the keys, which spare most rows the slower hash.
        erasures: The IDs of the erasures whose keys these are.
    """

    secret: str = field(repr=False)
    erased_at: Mapping[str, int] = field(default_factory=dict)
    readmitted_at: Mapping[str, int] = field(default_factory=dict)
    future_events: Mapping[str, int] = field(default_factory=dict)
    buckets: frozenset[int] = frozenset()
    erasures: frozenset[str] = frozenset()

    @cached_property
    def horizon(self) -> int:
        """The time after which no event can be an erased one."""
        return max([*self.erased_at.values(), *self.future_events.values()], default=NO_TIME)

    def merge(self, other: KeyHashes) -> KeyHashes:
        """Returns what either knows. Both must have the same secret."""
        return KeyHashes(
            self.secret,
            _latest(self.erased_at, other.erased_at),
            _latest(self.readmitted_at, other.readmitted_at),
            _latest(self.future_events, other.future_events),
            self.buckets | other.buckets,
            self.erasures | other.erasures,
        )

    def with_keys(self, texts: pa.Array, now: int, erasures: frozenset[str]) -> KeyHashes:
        """Adds the keys of an erasure."""
        erased_at = dict.fromkeys(map(self._hash, texts.to_pylist()), now)
        buckets = frozenset(_bucket_numbers(texts).tolist())
        return self.merge(KeyHashes(self.secret, erased_at, buckets=buckets, erasures=erasures))

    def with_future_events(self, keys: Sequence[pa.Array], event_times: Times) -> KeyHashes:
        """Adds those rows of erased keys that their times alone would not keep out."""
        events = {
            self._hash(text, event_times[row]): int(event_times[row])
            for row, text, digest in self._find(keys)
            if event_times[row] > self.erased_at[digest]
        }
        return replace(self, future_events={**self.future_events, **events})

    def with_readmitted(self, texts: Sequence[str], now: int) -> KeyHashes:
        """Accepts the rows without times of those keys that were erased."""
        digests = filter(self.erased_at.__contains__, map(self._hash, texts))
        # Later than the erasure, even if the clock has been set back.
        times = {digest: max(now, self.erased_at[digest] + 1) for digest in digests}
        return replace(self, readmitted_at={**self.readmitted_at, **times})

    def between(self, start: int, end: int) -> KeyHashes:
        """Returns only the keys whose last erasure was in [start, end)."""
        times = {digest: time for digest, time in self.erased_at.items() if start <= time < end}
        return replace(self, erased_at=times)

    def has_key(self, text: str) -> bool:
        """Whether a key was erased."""
        return self._hash(text) in self.erased_at

    def rows_with_key(self, keys: Sequence[pa.Array]) -> list[int]:
        """Returns the rows that have an erased key in these columns, whatever their times."""
        return [row for row, _, _ in self._find(keys)]

    def erased_rows(self, keys: Sequence[pa.Array], times: Times, event_times: Times) -> list[int]:
        """Returns the rows that must stay out. ``times`` are the earliest that each row has."""
        rows = []
        for row, text, digest in self._find(keys):
            erased_at = self.erased_at[digest]
            if times[row] == NO_TIME:
                is_erased = self.readmitted_at.get(digest, NO_TIME) <= erased_at
            else:
                is_erased = times[row] <= erased_at or self._is_future_event(text, event_times[row])
            if is_erased:
                rows.append(row)
        return rows

    def encode(self) -> str:
        """Returns the stored form, which lacks the secret."""
        nonce = secrets.token_hex(16)
        buckets = np.array(sorted(self.buckets), "<u4").tobytes()
        document = {
            "erased_at": self.erased_at,
            "readmitted_at": self.readmitted_at,
            "future_events": self.future_events,
            "erasures": sorted(self.erasures),
            "nonce": nonce,
            "buckets": b64encode(_mask(buckets, self.secret, nonce)).decode(),
        }
        return orjson.dumps(document).decode()

    @classmethod
    def decode(cls, text: str, secret: str) -> KeyHashes:
        """Reverses ``encode``."""
        document = orjson.loads(text)
        buckets = _mask(b64decode(document["buckets"]), secret, document["nonce"])
        return cls(
            secret,
            document["erased_at"],
            document["readmitted_at"],
            document["future_events"],
            frozenset(np.frombuffer(buckets, "<u4").tolist()),
            frozenset(document["erasures"]),
        )

    def _find(self, keys: Sequence[pa.Array]) -> Iterator[tuple[int, str, str]]:
        """Yields each row that has an erased key, with the key's text and hash."""
        row_numbers, texts = key_texts(keys)
        is_candidate = self._is_bucket_used[_bucket_numbers(texts)]
        candidates = row_numbers[is_candidate].tolist(), texts.filter(is_candidate).to_pylist()
        digests = {text: self._hash(text) for text in set(candidates[1])}
        for row, text in zip(*candidates, strict=True):
            if digests[text] in self.erased_at:
                yield row, text, digests[text]

    def _is_future_event(self, key: str, event_time: int) -> bool:
        return self._hash(key, event_time) in self.future_events

    @cached_property
    def _is_bucket_used(self) -> npt.NDArray[np.bool_]:
        is_used = np.zeros(_BUCKETS, bool)
        is_used[list(self.buckets)] = True
        return is_used

    def _hash(self, key: str, event_time: int | None = None) -> str:
        # Unlike SHA-2, BLAKE2 is a sound keyed hash with the secret as a prefix.
        return blake2b(f"{self.secret} {event_time} {key}".encode(), digest_size=12).hexdigest()


def _latest(first: Mapping[str, int], second: Mapping[str, int]) -> dict[str, int]:
    return {**first, **{name: max(time, first.get(name, time)) for name, time in second.items()}}


def _bucket_numbers(texts: pa.Array) -> npt.NDArray[np.int64]:
    values = texts.cast(pa.binary()).to_numpy(zero_copy_only=False)
    return np.fromiter(map(zlib.crc32, values), np.int64, len(values)) % _BUCKETS


def _mask(data: bytes, secret: str, nonce: str) -> bytes:
    """Encrypts or decrypts checksums, from which anybody could guess the keys."""
    stream = shake_256(f"{secret} {nonce}".encode()).digest(len(data))
    return bytes(np.frombuffer(data, np.uint8) ^ np.frombuffer(stream, np.uint8))
