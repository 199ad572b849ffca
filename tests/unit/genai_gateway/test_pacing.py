"""A burst of new requests takes turns with the words of open streams."""

from __future__ import annotations

import asyncio
from collections import Counter

import pytest

from tests.support.genai_gateway.gateway_world import run
from tondo.genai_gateway.pacing import StartPacer


@pytest.mark.parametrize(("streams", "per_turn"), [(0, 19), (1, 1), (300, 3)])
def test_requests_start_in_order_and_few_per_turn(streams: int, per_turn: int) -> None:
    """More start if many streams make each turn long. One that is canceled holds up no other."""
    pacer, turn, turn_of = StartPacer(), 0, dict[int, int]()
    pacer.open_streams = streams

    async def start(number: int) -> None:
        await pacer.wait_for_turn()
        turn_of[number] = turn

    async def work() -> None:
        nonlocal turn
        tasks = [asyncio.create_task(start(number)) for number in range(20)]
        if streams:
            await asyncio.sleep(0)
        tasks[5].cancel()
        while not all(task.done() for task in tasks):
            await asyncio.sleep(0)
            turn += 1

    run(work())
    assert list(turn_of) == [number for number in range(20) if number != 5]
    assert max(Counter(turn_of.values()).values()) == per_turn
