"""Whatever a data centre misses of a head, its position never claims more than it has."""

from __future__ import annotations

import dataclasses
from collections.abc import Collection

from hypothesis import given
from hypothesis import strategies as st

from tondo.features.online.cassandra.cells import StoredPosition, pack_position, unpack_position
from tondo.features.online.cassandra.ledger import (
    VersionPart,
    ViewLedger,
    pack_ledger,
    unpack_ledger,
)
from tondo.features.online.cassandra.parts import Backlog
from tondo.features.online.loading.tail_layers import TailUpdate
from tondo.features.online.provenance import Head, Version

ALL = ("eu", "us", "asia")
SOME = st.sets(st.sampled_from(ALL), min_size=1)
FLUSHES = st.lists(
    st.tuples(st.sets(st.sampled_from([b"a", b"b", b"c"])), st.one_of(SOME, st.just(set(ALL))),
              st.integers(0, 4)),
    max_size=12,
)  # fmt: skip


class OneHead:
    """One head, its writer, and what each data centre has got of it for certain."""

    def __init__(self) -> None:
        self.backlog = Backlog(ALL)
        self.kept = StoredPosition(Head())
        self.written: list[tuple[int, dict[bytes, bytes]]] = []
        self.there: dict[str, dict[bytes, bytes]] = {name: {} for name in ALL}

    def flush(self, keys: Collection[bytes], have: Collection[str]) -> None:
        """Writes cells that say their offset; only some data centres acknowledge them."""
        before, offset = self.kept, self.kept.head.offset + 1
        new = dict.fromkeys(keys, b"%d" % offset)
        written = self.backlog.with_pending("head", new)
        for name in have:
            self.there[name] |= written
        behind = self.backlog.after("head", before, written, have)
        kept = dataclasses.replace(before.advance_to(Head(offset)), behind=behind)
        self.kept = unpack_position(pack_position(kept), "view")
        assert self.kept == kept
        self.written.append((offset, new))

    def check(self) -> None:
        """Each cell that was written up to a data centre's position is there, or a later one."""
        for name, cells in self.there.items():
            stands = self.kept.at(name)
            for offset, new in self.written:
                if stands is not None and offset <= stands.offset:
                    assert all(int(cells.get(key, b"-1")) >= offset for key in new)


@given(flushes=FLUSHES)
def test_a_position_claims_nothing_that_a_data_centre_lacks(
    flushes: list[tuple[set[bytes], set[str], int]],
) -> None:
    """Data centres come and go, writers too; who never died makes everybody whole again."""
    head, died = OneHead(), False
    for keys, have, luck in flushes:
        if not luck:
            head.backlog, died = Backlog(ALL), True
        head.flush(keys, have)
        head.check()
    head.flush([], ALL)
    head.check()
    assert died or not head.kept.behind


def test_a_ledger_remembers_who_lacks_a_tail_until_it_is_gone() -> None:
    """The version before stays readable where it is whole; what is dropped is forgotten."""
    ledger = ViewLedger()
    for number, lacking in ((1, ()), (2, ("us",)), (3, ())):
        version, tail = Version("view", number, number), VersionPart(number, f"tail.{number}", 0)
        ledger = ledger.with_new_tail(tail).with_complete_tail(
            TailUpdate(version, ()), tail, 1, 0, lacking
        )
        entries = tuple(dataclasses.replace(e, published=True) for e in ledger.entries)
        ledger = unpack_ledger(
            "view", pack_ledger("view", dataclasses.replace(ledger, entries=entries))
        )
    assert [e.version.number for e in ledger.complete_versions("us")] == [1, 3]
    assert [e.version.number for e in ledger.complete_versions("eu")] == [1, 2, 3]
    version, tail = Version("view", 2, 2), VersionPart(2, "tail.2b", 0)
    assert (
        ledger.with_new_tail(tail).with_complete_tail(TailUpdate(version, ()), tail, 1, 0).lacking
        == ()
    )
