"""Histories of the model registry: clients, and a writer that is killed and stopped meanwhile.

Reads go to the database and changes to the writer, as between a job and the control actor.

``python -m tests.support.training.registry_histories FD HOME`` is the parent of the writers: for
each line of its input it forks one, which answers on the listening socket FD, prints its process
id, and waits for its end.
"""

from __future__ import annotations

import os
import random
import signal
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import orjson

from tondo.app import errors
from tondo.app.control.client import ControlledGallery, control
from tondo.app.errors import Conflict, NotFound, TondoError, Unavailable
from tondo.app.installation.compose import Platform, open_platform
from tondo.training.gallery import Gallery, Lineage, ModelVersion

CLIENTS, OPERATIONS = 5, 300
FAMILIES = ("shop.fraud", "shop.taste")
ALIAS = "champion"
MOVED, REFUSED, UNKNOWN_VERSION = range(3)
_PATIENCE_S = 0.1
Operation = dict[str, Any]


def record(home: Path, seed: int) -> list[Operation]:
    """What five clients asked and were answered, with the times of both.

    Changes whose answer was lost have no time of return. What became of them is read at the end:
    those without effect are left out.
    """
    platform, done = open_platform(home=home), threading.Event()
    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        _writer(listener, home) as writer,
        ThreadPoolExecutor(CLIENTS + 1) as pool,
    ):
        port = listener.getsockname()[1]
        clients = [_Client(number, platform, port, seed) for number in range(CLIENTS)]
        disturbing = pool.submit(_disturb, writer, random.Random(seed), done)
        try:
            list(pool.map(_Client.run, clients))
        finally:
            done.set()
        disturbing.result()
    clients[0].look()
    asked = [operation for client in clients for operation in client.history]
    return [known for known in map(_Effects(platform), asked) if known is not None]


class _Effects:
    """What became of each change, by the registry's own account at the end.

    The checker holds that account against what the clients saw.
    """

    def __init__(self, platform: Platform) -> None:
        with platform.gallery() as gallery:
            versions = gallery.list()
            moves = [enumerate(gallery.history(family), 1) for family in FAMILIES]
        self._versions = {int(version.lineage.run_id): version.version for version in versions}
        self._places = {move.reason: place for each in moves for place, move in each}

    def __call__(self, operation: Operation) -> Operation | None:
        """The operation with the answer that was lost, None if it had no effect."""
        place = self._places.get(operation.get("id", ""), 0)
        if "return" in operation:
            return {**operation, "place": place}
        if operation["name"] == "create":
            version = self._versions.get(operation["run"])
            return None if version is None else {**operation, "answer": version}
        return {**operation, "answer": MOVED, "place": place} if place else None


class _Writer:
    """The process that writes now."""

    def __init__(self, parent: subprocess.Popen[str]) -> None:
        self._parent = parent
        self._start()

    def _start(self) -> None:
        assert self._parent.stdin is not None
        assert self._parent.stdout is not None
        print(file=self._parent.stdin, flush=True)
        self._pid = int(self._parent.stdout.readline())

    def send(self, signal: signal.Signals) -> None:
        """Sends it a signal."""
        os.kill(self._pid, signal)

    def replace(self) -> None:
        """Kills it, and starts another one."""
        self.send(signal.SIGKILL)
        self._start()


@contextmanager
def _writer(listener: socket.socket, home: Path) -> Iterator[_Writer]:
    listener.set_inheritable(True)
    number = listener.fileno()
    command = [
        sys.executable,
        "-m",
        "tests.support.training.registry_histories",
        str(number),
        str(home),
    ]
    with subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, pass_fds=[number]
    ) as parent:
        writer = _Writer(parent)
        try:
            yield writer
        finally:
            writer.send(signal.SIGKILL)


def _disturb(writer: _Writer, chance: random.Random, done: threading.Event) -> None:
    """Kills the writer or stops it for longer than clients wait, until all is done."""
    while not done.wait(chance.uniform(0.05, 0.8)):
        if chance.random() < 0.6:
            writer.replace()
        else:
            writer.send(signal.SIGSTOP)
            done.wait(chance.uniform(0, 2 * _PATIENCE_S))
            writer.send(signal.SIGCONT)


class _Connection:
    """Implements Control: sends commands to the writer, but does not wait for long."""

    def __init__(self, port: int) -> None:
        self._port = port
        self._stream: Any = None

    def ask(self, command: str, arguments: Any) -> Any:
        """The result of a command. Raises Unavailable if it is not known."""
        try:
            answer = self._exchange(orjson.dumps([command, arguments]))
        except OSError:
            answer = b""
        if not answer:
            self._stream = None
            raise Unavailable("the writer did not answer")
        found = orjson.loads(answer)
        if "error" in found:
            raise getattr(errors, found["error"])(found["what"])
        return found["result"]

    def _exchange(self, request: bytes) -> bytes:
        if self._stream is None:
            with socket.create_connection(("127.0.0.1", self._port), _PATIENCE_S) as connection:
                self._stream = connection.makefile("rwb")
        self._stream.write(request + b"\n")
        self._stream.flush()
        return bytes(self._stream.readline())


class _Client:
    """Asks for one thing after another, and keeps the history of it."""

    def __init__(self, number: int, platform: Platform, port: int, seed: int) -> None:
        self.history: list[Operation] = []
        self._number = number
        self._chance = random.Random(f"{seed} {number}")
        self._gallery: Gallery = ControlledGallery(platform, _Connection(port))
        self._known = dict.fromkeys(FAMILIES, (0, 0))
        """The number of versions of each family, and that of its champion, when last seen."""
        self._drafts = 0
        self._lost: tuple[str, int] | None = None

    def run(self) -> None:
        """All its operations."""
        choices = [self._create, self._move, self._get, self._list]
        for _ in range(OPERATIONS):
            self._chance.choices(choices, [3, 4, 3, 1])[0](self._chance.choice(FAMILIES))

    def look(self) -> None:
        """Reads everything once more."""
        for family in FAMILIES:
            self._get(family)
            self._list(family)

    def _create(self, family: str) -> None:
        """Registers a new draft, or again the one whose answer was lost."""
        if self._lost is None:
            self._drafts += 1
            self._lost = family, CLIENTS * self._drafts + self._number
        family, run = self._lost
        draft = ModelVersion(family, f"{run:064x}", "fraud", lineage=Lineage(run_id=str(run)))
        answer = self._ask(
            {"name": "create", "family": family, "run": run},
            lambda: {"answer": self._gallery.create(draft).version},
        )
        if answer or self._chance.random() < 0.5:
            self._lost = None

    def _move(self, family: str) -> None:
        """Moves the alias from where it was last seen."""
        count, expect = self._known[family]
        to, id = self._chance.randint(0, count + 1), f"{self._number}-{len(self.history)}"

        def move() -> Operation:
            try:
                self._gallery.move_alias(family, ALIAS, to or None, expect or None, reason=id)
            except Conflict:
                return {"answer": REFUSED}
            except NotFound:
                return {"answer": UNKNOWN_VERSION}
            self._known[family] = count, to
            return {"answer": MOVED}

        asked = {"name": "move", "family": family, "to": to, "expect": expect, "id": id}
        self._ask(asked, move)

    def _get(self, family: str) -> None:
        def get() -> Operation:
            try:
                version = self._gallery.get(family, ALIAS)
            except NotFound:
                return {"answer": 0}
            return {"answer": version.version, "run": int(version.lineage.run_id)}

        if found := self._ask({"name": "get", "family": family}, get):
            self._known[family] = self._known[family][0], found["answer"]

    def _list(self, family: str) -> None:
        def list_() -> Operation:
            return {"runs": [int(v.lineage.run_id) for v in self._gallery.list(family)]}

        if found := self._ask({"name": "list", "family": family}, list_):
            self._known[family] = len(found["runs"]), self._known[family][1]

    def _ask(self, asked: Operation, act: Callable[[], Operation]) -> Operation:
        """The answer, empty if it was lost."""
        operation = {"client": self._number, **asked, "call": time.monotonic_ns()}
        try:
            answer = act()
        except Unavailable:
            answer = {}
        if answer:
            operation |= {**answer, "return": time.monotonic_ns()}
        if answer or asked["name"] in ("create", "move"):
            self.history.append(operation)
        return answer


def _serve(listener: socket.socket, platform: Platform) -> None:
    """Answers commands until the process is killed."""
    with control(platform, "a test") as commands:
        while True:
            connection, _ = listener.accept()
            threading.Thread(target=_answer, args=(connection, commands), daemon=True).start()


def _answer(connection: socket.socket, commands: Any) -> None:
    with suppress(OSError), connection, connection.makefile("rwb") as stream:
        for line in stream:
            try:
                answer = {"result": commands.ask(*orjson.loads(line))}
            except TondoError as error:
                answer = {"error": type(error).__name__, "what": error.what}
            stream.write(orjson.dumps(answer) + b"\n")
            stream.flush()


def main(listener: socket.socket, home: Path) -> None:
    """The parent of all writers, one after another."""
    platform = open_platform(home=home)
    for _ in sys.stdin:
        writer = os.fork()
        if writer == 0:
            _serve(listener, platform)
        print(writer, flush=True)
        os.waitpid(writer, 0)


if __name__ == "__main__":
    main(socket.socket(fileno=int(sys.argv[1])), Path(sys.argv[2]))
