"""The cache of models under any order of asking, holding, failing and forgetting."""

from __future__ import annotations

import itertools
import threading
import weakref
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import Any

import pytest
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, precondition, rule

from tondo.features.durations import SECOND
from tondo.features.testing import ManualClock
from tondo.serving.errors import Overloaded
from tondo.serving.models.cache import ModelCache

BUDGET = 100


@dataclass(frozen=True)
class Wanted:
    """A model by name; its size follows from it."""

    key: str
    bytes: int = 30


class Model:
    """Something loaded."""

    def __init__(self, wanted: Wanted) -> None:
        self.wanted = wanted


SIZES = {f"m{i}": size for i, size in enumerate((10, 20, 30, 40, 60, 100, 101))}
NAMES = st.sampled_from(sorted(SIZES))


class Cached(RuleBasedStateMachine):
    """Loads, uses, holds and forgets models; some fail for a while."""

    def __init__(self) -> None:
        super().__init__()
        self.clock = ManualClock(0)
        self.alive: weakref.WeakSet[Model] = weakref.WeakSet()
        self.held: list[Model] = []
        self.broken: set[str] = set()
        self.tries: list[str] = []
        self.pinned: set[str] = set()
        # Who leaves for whom depends on what a load costs: here always the same.
        timer = itertools.count(step=1_000).__next__
        self.cache: ModelCache[Wanted, Model] = ModelCache(
            self.load, BUDGET, self.clock, threads=1, patience_s=0, timer=timer
        )

    def load(self, wanted: Wanted) -> Model:
        """What the cache calls."""
        self.tries.append(wanted.key)
        if wanted.key in self.broken:
            raise ValueError(wanted.key)
        model = Model(wanted)
        self.alive.add(model)
        return model

    @rule(name=NAMES, hold=st.booleans())
    def ask(self, name: str, hold: bool) -> None:
        """The right model, once loaded; or its own error; or no room, and then it is said."""
        # A thread lets go of what it loaded last when it takes the next thing up.
        self.cache._executor.submit(int).result(10)
        was_there = self.cache.get(name) is not None
        before = len(self.tries)
        wanted = Wanted(name, SIZES[name])
        others = [m for m in self.held if m.wanted.key != name]
        try:
            model = self.cache.load(wanted).result(10)
        except ValueError:
            assert not was_there
            assert len(self.tries) - before <= 1
            return
        except Overloaded:
            taken = sum(m.wanted.bytes for m in others) + sum(SIZES[n] for n in self.pinned)
            assert taken + wanted.bytes > BUDGET or name in {m.wanted.key for m in self.held}
            return
        assert model.wanted == wanted
        assert len(self.tries) - before == (0 if was_there else 1)
        if hold:
            self.held.append(model)

    @precondition(lambda self: self.held)
    @rule(data=st.data())
    def let_go(self, data: st.DataObject) -> None:
        """A request is over."""
        self.held.pop(data.draw(st.integers(0, len(self.held) - 1)))

    @rule(name=NAMES)
    def breaks(self, name: str) -> None:
        """From now on it does not load."""
        self.broken.add(name)

    @rule(name=NAMES)
    def heals(self, name: str) -> None:
        """It loads again, once the pause is over."""
        self.broken.discard(name)
        self.clock.advance(64 * SECOND)
        self.ask(name, False)

    @rule(kept=st.sets(NAMES), pinned=st.sets(NAMES, max_size=1))
    def keep(self, kept: set[str], pinned: set[str]) -> None:
        """Only these are still wanted."""
        self.pinned = pinned
        self.cache.keep(kept, pinned)
        assert all(self.cache.get(name) is None for name in SIZES if name not in kept)

    @invariant()
    def within_the_budget(self) -> None:
        """What lives is what is counted, and never more than there may be."""
        self.cache._executor.submit(int).result(10)
        counts = self.cache.counts()
        assert counts.bytes == sum(model.wanted.bytes for model in self.alive) <= BUDGET
        assert counts.loads + counts.failures == len(self.tries)

    def teardown(self) -> None:
        """Its thread ends."""
        self.cache.close()


TestCached = Cached.TestCase


@pytest.fixture
def cache() -> Iterator[ModelCache[Wanted, Model]]:
    """Room for three models of thirty bytes."""
    made = ModelCache(Model, BUDGET, ManualClock(0))
    yield made
    made.close()


def test_what_is_asked_for_again_outlives_a_scan(cache: Any) -> None:
    """A thousand models that are asked for once take each other's places, not the hot one's."""
    hot = Wanted("hot")
    cache.load(hot).result(10)
    for i in range(1_000):
        # The load time is a factor of the worth: many uses make up for any of it.
        for _ in range(1_000):
            assert cache.get("hot") is not None
        cache.load(Wanted(f"once {i}")).result(10)
    assert cache.counts().loads == 1_001


def test_many_who_ask_at_once_load_once() -> None:
    """Threads that come while it loads wait for the same load."""
    started, go_on = threading.Event(), threading.Event()

    def load(wanted: Wanted) -> Model:
        started.set()
        go_on.wait(10)
        return Model(wanted)

    cache = ModelCache(load, BUDGET, ManualClock(0))
    with ThreadPoolExecutor(8) as threads:
        asked = [threads.submit(lambda: cache.load(Wanted("m")).result(10)) for _ in range(8)]
        started.wait(10)
        go_on.set()
        assert len({id(one.result()) for one in asked}) == 1
    assert cache.counts().loads == 1
    cache.close()
