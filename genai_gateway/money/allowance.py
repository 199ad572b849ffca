"""Caches quota blocks in each replica, so that most requests avoid a ledger call."""

from __future__ import annotations

import asyncio
import logging
from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass

from tondo.genai_gateway.clock import SECOND, Clock
from tondo.genai_gateway.errors import GatewayError, Limited, OutOfBudget, Unavailable
from tondo.genai_gateway.money.ledger import (
    Batch,
    BlockRequest,
    Grant,
    Ledger,
    LedgerEntry,
    Meter,
    Unit,
)

_REPORT_INTERVAL_S = 0.05
_IDLE_TIMEOUT = 2 * SECOND
_HEARTBEAT_INTERVAL = 5 * SECOND
_BlockKey = tuple[str, Unit, int]

_log = logging.getLogger("tondo.llm")


@dataclass(slots=True)
class _QuotaBlock:
    """An account's remaining local quota. Negative while overspending is still unreported."""

    left: int = 0
    used: int = 0

    def is_insufficient_for(self, amount: int) -> bool:
        """Checks whether ``amount`` exceeds the remaining quota. An amount of 0 always fits."""
        return amount > max(self.left, 0)


@dataclass(slots=True)
class Reservation:
    """The quota reserved for an in-flight request, as (meter, window, amount) tuples."""

    request: str
    held: list[tuple[Meter, int, int]]
    settled: bool = False


class Allowance:
    """Manages a replica's local quota and reports its usage to the ledger."""

    def __init__(self, ledger: Ledger, replica: str, clock: Clock) -> None:
        self._ledger = ledger
        self._replica = replica
        self._clock = clock
        self._blocks: dict[_BlockKey, _QuotaBlock] = {}
        self._refill_lock = asyncio.Lock()
        self._batch_number = 0
        self._unreported_usage: Counter[_BlockKey] = Counter()
        self._new_reservations: dict[str, Reservation] = {}
        self._settled_request_ids: list[str] = []
        self._pending_batch: Batch | None = None
        self._last_report_at = 0

    async def reserve(self, request_id: str, required_quota: Mapping[Meter, int]) -> Reservation:
        """Reserves quota for a request.

        Raises Limited or OutOfBudget if a limit would be exceeded, or Unavailable if the ledger is
        unreachable.
        """
        now = self._clock.now()
        amounts = [(meter, meter.window(now), amount) for meter, amount in required_quota.items()]
        # Other requests may use up the grant during the wait, so refill in a loop.
        while (blocks := self._find_blocks(amounts)) is None:
            async with self._refill_lock:
                await self._refill(amounts, now)
        for block, (_, _, amount) in zip(blocks, amounts, strict=True):
            block.left -= amount
            block.used = now
        reservation = Reservation(request_id, amounts)
        if amounts:
            self._new_reservations[request_id] = reservation
        return reservation

    def settle(self, reservation: Reservation, usage: Mapping[Unit, int]) -> int:
        """Charges a request's actual usage and releases the unused part of its reservation.

        Returns the cost in excess of the reservation, in nano-dollars. Repeated calls do nothing.
        """
        if reservation.settled or not reservation.held:
            return 0
        reservation.settled = True
        for meter, window, amount in reservation.held:
            charge = usage[meter.unit]
            self._get_block(meter, window).left += amount - charge
            self._unreported_usage[meter.account, meter.unit, window] += charge
        self._new_reservations.pop(reservation.request, None)
        self._settled_request_ids.append(reservation.request)
        reserved_costs = [amount for meter, _, amount in reservation.held if meter.unit == "usd"]
        return max(0, usage["usd"] - max(reserved_costs, default=usage["usd"]))

    async def run(self) -> None:
        """Reports usage to the ledger periodically until canceled."""
        task = asyncio.current_task()
        assert task is not None
        # CancelledError may never arrive: on Python 3.11, the `asyncio.wait_for` in redis-py drops
        # a cancellation that coincides with the end of a write.
        while not task.cancelling():
            await self._clock.wait(_REPORT_INTERVAL_S)
            try:
                await self.flush()
            except Exception as error:
                _log.warning("the usage ledger cannot be reached: %s", error)

    async def flush(self) -> None:
        """Sends pending usage to the ledger. A failed batch is retried on the next call."""
        if self._pending_batch is None:
            self._pending_batch = self._build_batch()
        if self._pending_batch is None:
            return
        await self._ledger.report(self._replica, self._pending_batch)
        self._pending_batch = None
        self._last_report_at = self._clock.now()

    async def release_all(self) -> None:
        """Flushes pending usage and releases all unused quota at shutdown."""
        await self.flush()
        for block in self._blocks.values():
            block.used = -_IDLE_TIMEOUT
        await self.flush()

    def _find_blocks(self, amounts: list[tuple[Meter, int, int]]) -> list[_QuotaBlock] | None:
        """Returns the quota block for each requested amount, or None if any is insufficient."""
        blocks = []
        for meter, window, amount in amounts:
            block = self._get_block(meter, window)
            if block.is_insufficient_for(amount):
                return None
            blocks.append(block)
        return blocks

    async def _refill(self, amounts: list[tuple[Meter, int, int]], now: int) -> None:
        uncovered_amounts = [
            (meter, window, amount)
            for meter, window, amount in amounts
            if self._get_block(meter, window).is_insufficient_for(amount)
        ]
        requests = [
            BlockRequest(meter, window, shortfall, max(shortfall, _block_size(meter, amount)))
            for meter, window, amount in uncovered_amounts
            for shortfall in [amount - self._get_block(meter, window).left]
        ]
        if not requests:
            return
        # Shield the call so that granted quota is not lost if the client disconnects.
        grants = await asyncio.shield(self._request_grants(requests, now))
        if grants is None:
            raise Unavailable("the usage ledger cannot be reached", "Try again shortly.")
        for (meter, window, amount), grant in zip(uncovered_amounts, grants, strict=True):
            if not grant.amount:
                raise limit_error(
                    meter, amount, self._get_block(meter, window).left + grant.left, now
                )

    async def _request_grants(self, requests: list[BlockRequest], now: int) -> list[Grant] | None:
        """Requests more quota from the ledger. Returns the grants, or None if it is down."""
        try:
            grants = await self._ledger.grant(self._replica, requests)
        except Exception as error:
            # The details are for the operator, not for the client.
            _log.error("the usage ledger cannot be reached: %s", error)
            return None
        for request, grant in zip(requests, grants, strict=True):
            block = self._get_block(request.meter, request.window)
            block.left += grant.amount
            block.used = now
        return grants

    def _get_block(self, meter: Meter, window: int) -> _QuotaBlock:
        key = meter.account, meter.unit, window
        block = self._blocks.get(key)
        if block is None:
            block = self._blocks[key] = _QuotaBlock()
        return block

    def _build_batch(self) -> Batch | None:
        now = self._clock.now()
        released_entries = self._release_idle_blocks(now)
        # Most requests finish before the next report, and need no lines.
        in_flight = {
            request: _reservation_entries(reservation)
            for request, reservation in self._new_reservations.items()
        }
        skip_heartbeat = now - self._last_report_at < _HEARTBEAT_INTERVAL or not self._blocks
        if skip_heartbeat and not (
            self._unreported_usage or released_entries or in_flight or self._settled_request_ids
        ):
            return None
        self._batch_number += 1
        overspend = self._pop_overspend()
        usage_entries = [
            LedgerEntry(*key, amount) for key, amount in self._unreported_usage.items()
        ]
        batch = Batch(
            self._batch_number,
            usage_entries,
            released_entries,
            in_flight,
            self._settled_request_ids,
            overspend,
        )
        self._unreported_usage, self._settled_request_ids = Counter(), []
        # A reservation is reported once; the end of its request is reported in ``closed``.
        self._new_reservations = {}
        return batch

    def _pop_overspend(self) -> list[LedgerEntry]:
        """Returns and clears the usage that exceeded the granted quota."""
        overspend: list[LedgerEntry] = []
        for key, block in self._blocks.items():
            if block.left < 0:
                overspend.append(LedgerEntry(*key, -block.left))
                self._unreported_usage[key] += block.left
                block.left = 0
        return overspend

    def _release_idle_blocks(self, now: int) -> list[LedgerEntry]:
        """Empties idle blocks and returns their unused amounts."""
        released_entries: list[LedgerEntry] = []
        for key, block in list(self._blocks.items()):
            if now - block.used > _IDLE_TIMEOUT and block.left > 0:
                released_entries.append(LedgerEntry(*key, block.left))
                block.left = 0
            if not block.left and now - block.used > 3600 * SECOND:
                del self._blocks[key]
        return released_entries


def limit_error(meter: Meter, required_amount: int, remaining: int, now: int) -> GatewayError:
    """Builds the error for a request that would exceed a budget or rate limit."""
    wait_s = (meter.window_end(now) - now) / SECOND
    if meter.unit == "usd":
        return OutOfBudget(
            f"the budget for {meter.account} has {max(remaining, 0) / 1e9:.6f} USD left this"
            f" month, but this request may cost {required_amount / 1e9:.6f} USD",
            "Lower max_tokens, wait until next month, or request a budget increase.",
        )
    if required_amount > meter.limit:
        return Limited(
            f"the request may use {required_amount:,} {meter.unit}, but {meter.account} is"
            f" limited to {meter.limit:,} per minute",
            "Lower max_tokens or shorten the conversation.",
        )
    return Limited(
        f"{meter.account} has reached its limit of {meter.limit:,} {meter.unit} per minute",
        f"Retry in {wait_s:.0f} s.",
        wait_s,
    )


def _block_size(meter: Meter, required_amount: int) -> int:
    """Returns how much quota to request: several requests' worth, but a fraction of the limit."""
    if meter.unit == "usd":
        return max(required_amount, min(meter.limit // 50, 16 * required_amount))
    return max(required_amount, meter.limit // 10)


def _reservation_entries(reservation: Reservation) -> list[LedgerEntry]:
    return [
        LedgerEntry(meter.account, meter.unit, window, n) for meter, window, n in reservation.held
    ]
