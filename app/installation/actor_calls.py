"""Calls the platform's named actors, and follows those that move to another node."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Mapping
from typing import Any

from tondo.app.errors import TondoError, Unavailable
from tondo.app.installation.cluster import NAMESPACE, Cluster, connect
from tondo.app.installation.stores.installation import Installation
from tondo.features.errors import Interrupted

ActorCall = Callable[[Any], Any]
"""Submits a call to the given actor, and returns the reference to its result."""

_CALL_TIMEOUT_S = 300.0
_MOVE_TIMEOUT_S = 60.0
"""A stream worker has 30 s to hand over its partition. The rest is for its successor to start."""
_POLL_INTERVAL_S = 0.1


def remote_call(method: str, *arguments: Any, **options: Any) -> ActorCall:
    """Returns a call to an actor's method."""
    return lambda actor: getattr(actor, method).remote(*arguments, **options)


class ActorCaller:
    """Calls actors by name.

    The control loop moves an actor by stopping it in one round and starting it in the next. A call
    waits for the successor, and is repeated there if the move interrupted it. Calls that must not
    run twice need ``repeat=False``, and then raise Interrupted.

    Raises an actor's own error, or Unavailable if it does not start or respond in time.
    """

    def __init__(
        self,
        platform: Installation,
        cluster: Cluster,
        *,
        timeout_s: float | None = _CALL_TIMEOUT_S,
        repeat: bool = True,
    ) -> None:
        self._ray, self._timeout_s, self._repeat = connect(cluster), timeout_s, repeat
        self._move_timeout_s = _MOVE_TIMEOUT_S + platform.settings.control.interval_s

    def call_all(self, names: Iterable[str], method: str, *args: Any, **options: Any) -> list[Any]:
        """Makes the same call to several actors at once, and returns the results in order."""
        return self.call_each(dict.fromkeys(names, remote_call(method, *args, **options)))

    def call_each(self, calls: Mapping[str, ActorCall]) -> list[Any]:
        """Makes a call to each named actor at once, and returns the results in order."""
        pending = {name: self._submit(name, call) for name, call in calls.items()}
        return [self._follow(name, call, pending[name]) for name, call in calls.items()]

    def _submit(self, name: str, call: ActorCall) -> Any:
        """Returns the reference to a call's result, or None if the actor is not running."""
        try:
            actor = self._ray.get_actor(name, namespace=NAMESPACE)
        except ValueError:
            return None
        return call(actor)

    def _follow(self, name: str, call: ActorCall, result_ref: Any) -> Any:
        deadline = None
        while True:
            if result_ref is not None:
                try:
                    return self._result(name, result_ref)
                except Interrupted:
                    if not self._repeat:
                        raise
            deadline = deadline or time.monotonic() + self._move_timeout_s
            if time.monotonic() >= deadline:
                raise Unavailable(f"{name} is not running", "Run tondo status.")
            time.sleep(_POLL_INTERVAL_S)
            result_ref = self._submit(name, call)

    def _result(self, name: str, result_ref: Any) -> Any:
        from ray.exceptions import GetTimeoutError, RayActorError, RayTaskError

        try:
            return self._ray.get(result_ref, timeout=self._timeout_s)
        except RayTaskError as error:
            if isinstance(error.cause, TondoError):  # without the actor's traceback in its message
                raise error.cause from None
            raise
        except RayActorError:
            raise Interrupted(f"{name} stopped during a call", "Run the command again.") from None
        except GetTimeoutError:
            raise Unavailable(
                f"{name} did not respond within {self._timeout_s:g} s", "Run tondo status."
            ) from None
