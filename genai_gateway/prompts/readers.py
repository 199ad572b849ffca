"""Says which projects may read each feature service, from a file that the control plane writes.

The gateway's own key can read all features. This file is what limits a prompt to its project's.
"""

from __future__ import annotations

import logging
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

import orjson

from tondo.genai_gateway.prompts.files import write_atomically

_FORMAT = 1
_log = logging.getLogger("tondo.gateway")


@dataclass(frozen=True, slots=True)
class ServiceAccess:
    """A feature service, and who may read it.

    Attributes:
        name: The name under which it is served.
        qualified_name: ``PROJECT/NAME``, with the name that its own project uses.
        readers: The projects that may read it. ``*`` is everyone, even keys without a project.
    """

    name: str
    qualified_name: str = ""
    readers: tuple[str, ...] = ()


class ServiceReaders:
    """Decides which service a prompt's name for it means, and whether a project may read that."""

    def __init__(self, services: Iterable[ServiceAccess] = ()) -> None:
        self._services = {
            name: each for each in services for name in (each.name, each.qualified_name) if name
        }

    def __contains__(self, reference: str) -> bool:
        return reference in self._services

    def readable_name(self, reference: str, project: str | None) -> str | None:
        """Returns the served name, or None if the service is unknown or closed to the project.

        The project's own service comes first. With None, for a platform key, nothing is closed.
        """
        service = self._services.get(f"{project}/{reference}") if project else None
        service = service or self._services.get(reference)
        if project is None:
            return service.name if service else reference
        return service.name if service and {project, "*"} & {*service.readers} else None


def write_service_readers(path: Path, services: Iterable[ServiceAccess]) -> None:
    """Replaces the file, unless it already has these services."""
    content = orjson.dumps({"format": _FORMAT, "services": [*services]})
    if not path.exists() or path.read_bytes() != content:
        write_atomically(path, content, mode=0o600, sync=True)


class ServiceReadersFile:
    """Follows the file. While it is missing or damaged, no project may read anything."""

    def __init__(self, path: Path | None) -> None:
        self._path = path
        self._signature, self._readers = (0, 0), ServiceReaders()

    def __call__(self) -> ServiceReaders:
        """Returns the current content."""
        if self._path is None:
            return self._readers
        try:
            status = self._path.stat()
            if (signature := (status.st_ino, status.st_mtime_ns)) != self._signature:
                entries = orjson.loads(self._path.read_bytes())["services"]
                self._readers = ServiceReaders(
                    ServiceAccess(**each | {"readers": tuple(each["readers"])}) for each in entries
                )
                self._signature = signature
        except (OSError, ValueError, LookupError, TypeError) as error:
            _log.error("%s cannot be read, so prompts get no features: %s", self._path, error)
            return ServiceReaders()
        return self._readers
