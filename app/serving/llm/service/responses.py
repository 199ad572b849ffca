"""Logs batch responses as they arrive, so that an interrupted batch can resume."""

from __future__ import annotations

import os
import shutil
from collections.abc import Mapping
from pathlib import Path
from typing import Any, NamedTuple

import orjson

from tondo.app.errors import BadInput


class RowResponse(NamedTuple):
    """The model's response for a row, or an error message."""

    answer: Any = None
    error: str = ""
    finish_reason: str = ""


class ResponseLog:
    """An append-only log of batch responses, stored next to the output as one file per worker."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self._file = -1

    @classmethod
    def for_output(cls, output_path: Path, batch_info: Mapping[str, Any]) -> ResponseLog:
        """Opens the log of a matching unfinished run, or creates a new log.

        Raises BadInput if the folder contains responses for different rows or requests.
        """
        log = cls(output_path.absolute().with_name(f"{output_path.name}.unfinished"))
        path, text = log.folder / "about.json", orjson.dumps(batch_info, default=str)
        if path.exists() and path.read_bytes() != text:
            if not all(response.error for response in log.answers().values()):
                raise BadInput(
                    f"{log.folder} contains an unfinished batch with different input or options",
                    "Rerun the original command to finish that batch. If its prompt or adapter has "
                    "a new version, remove the folder and start again.",
                )
            log.remove()  # every request failed, for example because the model's name was wrong
        log.folder.mkdir(exist_ok=True)
        path.write_bytes(text)
        return log

    def add(self, row: int, answer: RowResponse) -> None:
        """Appends a row's response in a single write, so readers never see a partial line."""
        if self._file < 0:
            path = self.folder / f"{os.uname().nodename}-{os.getpid()}.jsonl"
            self._file = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)
        os.write(self._file, orjson.dumps([row, *answer]) + b"\n")

    def answers(self) -> dict[int, RowResponse]:
        """Returns the logged responses by row number. A success overrides an error."""
        responses: dict[int, RowResponse] = {}
        for path in self.folder.glob("*.jsonl"):
            for line in path.read_bytes().splitlines():
                try:
                    row, *fields = orjson.loads(line)
                except orjson.JSONDecodeError:
                    continue  # a partial line, left by a full disk or a crash
                if row not in responses or responses[row].error:
                    responses[row] = RowResponse(*fields)
        return responses

    def remove(self) -> None:
        """Deletes the log folder."""
        shutil.rmtree(self.folder)
