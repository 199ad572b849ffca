"""Lets a Ray task call an object in the process that is waiting for it."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import ray

from tondo.actors.detached import node_affinity
from tondo.app.errors import Cancelled


class _Mailbox:
    """An actor between the two, since a driver cannot be called. Calls are answered in order."""

    def __init__(self) -> None:
        self._calls: asyncio.Queue[tuple[Any, asyncio.Future[Any]]] = asyncio.Queue()
        self._reply: asyncio.Future[Any] | None = None

    async def call(self, request: Any) -> Any:
        """Returns the driver's reply."""
        reply = asyncio.get_running_loop().create_future()
        self._calls.put_nowait((request, reply))
        return await reply

    async def next_request(self, previous_reply: Any) -> Any:
        """Answers the previous request, and waits for the next one."""
        if self._reply is not None and not self._reply.done():
            self._reply.set_result(previous_reply)
        request, self._reply = await self._calls.get()
        return request


@dataclass(frozen=True, slots=True)
class DriverCalls:
    """Calls methods of the driver's object, and raises their errors."""

    mailbox: Any

    def call(self, method: str, *arguments: Any, release_cpus: bool = False) -> Any:
        """Waits for the result. Set ``release_cpus`` if the driver starts other tasks for it."""
        reference = self.mailbox.call.remote((method, arguments))
        # Ray lends out the CPUs of a task for as long as it is inside ray.get.
        result, error = ray.get(reference) if release_cpus else reference.future().result()
        if error is not None:
            raise error
        return result


def serve_task(submit: Callable[[DriverCalls], Any], target: object) -> Any:
    """Submits a task, answers its calls with the methods of ``target``, and returns its result."""
    actor_class: Any = ray.remote(_Mailbox)
    mailbox = actor_class.options(num_cpus=0, scheduling_strategy=node_affinity()).remote()
    task, reply = submit(DriverCalls(mailbox)), None
    try:
        while True:
            request = mailbox.next_request.remote(reply)
            while not (ready := ray.wait([task, request], timeout=0.5)[0]):
                continue  # signal handlers, which cancel the run, can raise only between waits
            if ready == [task]:
                break
            reply = _answer(target, *ray.get(request))
    except BaseException:
        ray.cancel(task)
        raise
    finally:
        ray.kill(mailbox)
    return ray.get(task)


def _answer(target: object, method: str, arguments: Any) -> tuple[Any, Exception | None]:
    try:
        return getattr(target, method)(*arguments), None
    except Cancelled:
        raise
    except Exception as error:
        return None, error
