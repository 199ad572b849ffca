"""A schema registry in memory, as far as the official clients of producers need one."""

from __future__ import annotations

import json
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import unquote
from uuid import UUID

from tests.support.ports import free_port

_KNOWN = ("schema", "schemaType", "references")


class _Registry(ThreadingHTTPServer):
    """Schemas by id from 1 on, and the ids of each subject's versions."""

    failure = 0

    def __init__(
        self, port: int, schemas: list[dict[str, Any]], subjects: dict[str, list[int]]
    ) -> None:
        super().__init__(("127.0.0.1", port), _Handler)
        self.schemas, self.subjects = schemas, subjects

    def id_of(self, schema: dict[str, Any]) -> int:
        """The id of a schema, which is a new one if it is."""
        if schema not in self.schemas:
            self.schemas.append(schema)
        return self.schemas.index(schema) + 1


class _Handler(BaseHTTPRequestHandler):
    server: _Registry

    def do_POST(self) -> None:
        size = int(self.headers["Content-Length"])
        given = json.loads(self.rfile.read(size))
        number = self.server.id_of({name: given[name] for name in _KNOWN if given.get(name)})
        subject = unquote(self.path.split("/")[2].partition("?")[0])
        versions = self.server.subjects.setdefault(subject, [])
        if number not in versions:
            versions.append(number)
        self._answer(number, subject)

    def do_GET(self) -> None:
        parts = self.path.partition("?")[0].strip("/").split("/")
        match [unquote(part) for part in parts]:
            case _ if status := self.server.failure:
                self._send(status, {"error_code": status, "message": "failed"})
            case ["schemas", "types"]:
                self._send(200, ["JSON", "PROTOBUF", "AVRO"])
            case ["schemas", "ids", number]:
                self._answer(int(number))
            case ["schemas", "guids", guid]:
                self._answer(UUID(guid).int)
            case ["subjects", subject, "versions", version] if subject in self.server.subjects:
                self._answer(self.server.subjects[subject][int(version) - 1], subject)
            case ["subjects", _, "versions", _]:
                self._send(404, {"error_code": 40401, "message": "no such subject"})
            case _:
                self._send(404, {"error_code": 404, "message": "no such route"})

    def log_message(self, *_: Any) -> None:
        """Says nothing."""

    def _answer(self, number: int, subject: str = "") -> None:
        if not 0 < number <= len(self.server.schemas):
            self._send(404, {"error_code": 40403, "message": "no such schema"})
            return
        about = {"id": number, "guid": str(UUID(int=number)), **self.server.schemas[number - 1]}
        wants_source = self.command == "GET" and "format=serialized" not in self.path
        if wants_source and about.get("schemaType") == "PROTOBUF":
            about["schema"] = 'syntax = "proto3";'  # the real one returns the .proto file
        if subject:
            version = self.server.subjects[subject].index(number) + 1
            about |= {"subject": subject, "version": version}
        self._send(200, about)

    def _send(self, status: int, about: Any) -> None:
        body = json.dumps(about).encode()
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


class SchemaRegistry:
    """A registry that runs from ``start`` on; its schemas outlive ``kill``."""

    def __init__(self) -> None:
        self._port, self._schemas, self._subjects = free_port(), [], {}

    @property
    def url(self) -> str:
        """Where it answers."""
        return f"http://127.0.0.1:{self._port}"

    def start(self) -> None:
        """Starts it, with the schemas that it had."""
        self._server = _Registry(self._port, self._schemas, self._subjects)
        threading.Thread(target=self._server.serve_forever, args=(0.02,), daemon=True).start()

    def fail_with(self, status: int) -> None:
        """Answers every lookup with an HTTP status; 0 ends that."""
        self._server.failure = status

    def kill(self) -> None:
        """Refuses connections from now on."""
        self._server.shutdown()
        self._server.server_close()


@contextmanager
def schema_registry() -> Iterator[str]:
    """The address of an empty registry, which is gone afterwards."""
    server = SchemaRegistry()
    server.start()
    yield server.url
    server.kill()
