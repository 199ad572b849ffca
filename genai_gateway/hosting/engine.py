"""The interface of an inference server, as its supervisor sees it."""

from __future__ import annotations

from collections.abc import Mapping, Set
from dataclasses import dataclass, field
from pathlib import Path
from typing import Protocol

from tondo.genai_gateway.conversation import Json
from tondo.genai_gateway.hosting.process import ServerProcess
from tondo.genai_gateway.hosting.sources import ModelSource


@dataclass(slots=True, eq=False)
class Server:
    """A process, the digests of its adapters, and the number of requests that it is answering."""

    process: ServerProcess
    adapters: tuple[str, ...] = ()
    requests: int = field(default=0, init=False)


class Engine(Protocol):
    """A model that is on this machine, ready to run. Its methods block, and raise HostingError.

    Adapters are given as folders by digest, in the format of ``peft``.
    """

    source: ModelSource
    options: Set[str]
    """The options of a request that only this kind of server has."""
    names_stop_sequence: bool
    """Whether the server says which stop sequence ended an answer."""

    def prepare_adapter(self, digest: str, folder: Path) -> None:
        """Gets an adapter ready to be loaded."""
        ...

    def start(self, adapters: Mapping[str, Path], running: Server | None) -> Server:
        """Returns a server with these adapters: the ``running`` one, or its replacement."""
        ...

    def address(self, server: Server, adapter: str, body: Json) -> Json:
        """Returns a request's body for an adapter, or for the base model if that is "".

        Raises UnsupportedRequest.
        """
        ...

    def count_tokens(self, server: Server, body: Json) -> int:
        """Returns the length of the prompt for a body that ``address`` has returned."""
        ...
