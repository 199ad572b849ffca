"""Tokens of clouds: fetched once for all requests, and renewed before they expire."""

from __future__ import annotations

import asyncio
import threading

import pytest

from tests.support.genai_gateway.clock import ManualClock
from tests.support.genai_gateway.gateway_world import run
from tondo.genai_gateway.clock import MINUTE, SECOND
from tondo.genai_gateway.clouds import AccessToken, TokenAuthentication
from tondo.genai_gateway.errors import UpstreamFailed


class Issuer:
    """Issues numbered tokens that are valid for an hour, when it is ``open``."""

    def __init__(self) -> None:
        self.clock = ManualClock()
        self.tokens = TokenAuthentication(self, self.clock)
        self.issued = 0
        self.open = threading.Event()
        self.open.set()
        self.fails = False

    def __call__(self) -> AccessToken:
        """The next token."""
        assert self.open.wait(10)
        if self.fails:
            raise OSError("the issuer is down")
        self.issued += 1
        return AccessToken(
            {"authorization": f"Bearer t{self.issued}"}, self.clock.now() + 60 * MINUTE
        )


async def sent(issuer: Issuer) -> str:
    """The token that a request is sent with."""
    headers = await issuer.tokens.headers("http://server", b"")
    return headers["authorization"].removeprefix("Bearer ")


async def renewed(issuer: Issuer, old: str) -> str:
    """The first token that is not the old one."""
    while (token := await sent(issuer)) == old:
        await asyncio.sleep(0.001)
    return token


def test_requests_share_a_token() -> None:
    """Requests that come together wait for one token, and later ones have it at once."""
    issuer = Issuer()

    async def work() -> tuple[list[str], str]:
        issuer.open.clear()
        together = [asyncio.create_task(sent(issuer)) for _ in range(5)]
        await asyncio.sleep(0)
        issuer.open.set()
        first = await asyncio.gather(*together)
        issuer.clock.advance(3_300)
        return first, await sent(issuer)

    assert run(work()) == (["t1"] * 5, "t1")
    assert issuer.issued == 1


def test_a_token_is_renewed_before_it_expires() -> None:
    """Requests go on with the old token while the new one is fetched: none of them waits."""
    issuer = Issuer()

    async def work() -> tuple[str, str, str]:
        first = await sent(issuer)
        issuer.clock.advance(3_400)
        issuer.open.clear()
        meanwhile = await sent(issuer)
        issuer.open.set()
        return first, meanwhile, await renewed(issuer, first)

    assert run(work()) == ("t1", "t1", "t2")


def test_a_token_is_used_until_it_expires() -> None:
    """An issuer that fails for a while is not noticed; afterwards no request is sent in vain."""
    issuer = Issuer()

    async def work() -> list[str]:
        seen = [await sent(issuer)]
        issuer.fails = True
        issuer.clock.advance(3_580)
        seen.append(await sent(issuer))
        issuer.clock.advance(60)
        with pytest.raises(UpstreamFailed, match="no valid credentials") as refused:
            await sent(issuer)
        assert not refused.value.retryable
        assert "issuer" not in str(refused.value)
        issuer.fails = False
        return [*seen, await renewed(issuer, "t1")]

    assert run(work()) == ["t1", "t1", "t2"]


def test_a_client_that_leaves_does_not_take_the_token_along() -> None:
    """Others wait for the same one."""
    issuer = Issuer()

    async def work() -> str:
        issuer.open.clear()
        leaving, staying = (asyncio.create_task(sent(issuer)) for _ in range(2))
        await asyncio.sleep(0)
        leaving.cancel()
        await asyncio.sleep(0)
        issuer.open.set()
        return await staying

    assert run(work()) == "t1"


def test_a_token_is_never_shown() -> None:
    """Neither in an error that quotes it nor in a description of the object."""
    issuer = Issuer()
    assert run(sent(issuer)) == "t1"
    assert issuer.tokens.redact("the token t1 is wrong") == "the token [secret] is wrong"
    assert "t1" not in repr(AccessToken({"authorization": "Bearer t1"}, SECOND))
