"""The stored form of shifted windows, which end before the query time.

Time is divided into *segments* as long as the window, so a window is the end of one segment plus
the beginning of the next (the van Herk algorithm). A cell's table therefore lists each hop twice:
with the aggregate of its segment up to that hop (the *prefix*), and from that hop on (the
*suffix*). A read merges one of each, whatever the window's length and ending. Segments expire as a
whole, so expiry never changes an entry.

A head's latest hop is in none of these aggregates. It is listed once, at the end, with its tile.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Sequence
from itertools import chain, groupby
from typing import NamedTuple

from tondo.features.algebra.compiled import AggregationGroup
from tondo.features.algebra.encoders import encode_integer, get_encoder
from tondo.features.algebra.kinds import Algebra, Partial


class EncodedSegment(NamedTuple):
    """A segment's hops and each member's tiles, encoded for a cell and for a checkpoint."""

    hops: list[int]
    tiles: list[list[Partial]]
    entries: list[bytes]
    dumped: list[bytes]


def window_entries(table: Sequence[int], segment: int, start: int, end: int) -> list[int]:
    """Returns the indexes of the entries that make up the window ``[start, end)``, in µs."""
    boundary = (start // segment + 1) * segment
    indexes = suffix_entry(table, start, boundary) + prefix_entry(table, boundary, end)
    if len(table) % 2 and start <= table[-1] < end:
        indexes.append(len(table) - 1)
    return indexes


def suffix_entry(table: Sequence[int], start: int, segment_end: int) -> list[int]:
    """Returns the index of the entry for ``[start, segment_end)``, unless that range is empty."""
    index = bisect_left(table, start) + 1
    return [index] if index < len(table) and table[index] < segment_end else []


def prefix_entry(table: Sequence[int], segment_start: int, end: int) -> list[int]:
    """Returns the index of the entry for ``[segment_start, end)``, unless that range is empty."""
    index = bisect_left(table, end) // 2 * 2 - 2
    return [index] if index >= 0 and table[index] >= segment_start else []


def list_twice(hops: Sequence[int]) -> list[int]:
    """Returns the hop of each entry."""
    return [*chain.from_iterable(zip(hops, hops, strict=True))]


def encode_segments(
    group: AggregationGroup,
    tiles: Sequence[dict[int, Partial]],
    hops: Sequence[int],
    previous: Iterable[EncodedSegment] = (),
) -> list[EncodedSegment]:
    """Encodes a group's tiles in ``hops``, reusing the ``previous`` segments that are unchanged."""
    reusable, segments = {segment.hops[0]: segment for segment in previous}, []
    for _, run in groupby(hops, lambda hop: hop // group.segment):
        segment_hops = list(run)
        member_tiles = [[*map(tiles[index].get, segment_hops)] for index in group.members]
        segment = reusable.get(segment_hops[0])
        if segment is None or segment.hops != segment_hops or segment.tiles != member_tiles:
            segment = _encode_segment(group, segment_hops, member_tiles)
        segments.append(segment)
    return segments


def _encode_segment(
    group: AggregationGroup, hops: list[int], member_tiles: list[list[Partial]]
) -> EncodedSegment:
    columns, dumped = [], []
    for algebra, tiles in zip(group.algebras, member_tiles, strict=True):
        prefixes = _encode_running_merges(algebra, tiles)
        suffixes = _encode_running_merges(algebra, tiles[::-1])[::-1]
        columns.append(chain.from_iterable(zip(prefixes, suffixes, strict=True)))
        encode, pairs = get_encoder(algebra), zip(hops, tiles, strict=True)
        dumped.append(
            b"".join(encode_integer(hop) + encode(tile) for hop, tile in pairs if tile is not None)
        )
    return EncodedSegment(hops, member_tiles, [*map(b"".join, zip(*columns, strict=True))], dumped)


def _encode_running_merges(algebra: Algebra, tiles: Sequence[Partial]) -> list[bytes]:
    encode, merged, encoded = get_encoder(algebra), algebra.empty(), []
    for tile in tiles:
        if tile is not None:
            merged = algebra.merge(merged, tile)
        encoded.append(encode(merged))
    return encoded
