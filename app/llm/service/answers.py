"""Keeps the answers to the rows of a table until there is one for each, so that none is lost."""

from __future__ import annotations

import os
import shutil
from collections.abc import Mapping
from pathlib import Path
from typing import Any, NamedTuple

import orjson

from tondo.app.errors import BadInput


class RowAnswer(NamedTuple):
    """The answer to a row, or why there is none."""

    answer: Any = None
    error: str = ""


class AnswerLog:
    """A folder beside the result; each worker appends to a file of its own there."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self._file = -1

    @classmethod
    def beside(cls, out: Path, about: Mapping[str, Any]) -> AnswerLog:
        """The log of an unfinished run with the same rows and requests, or a new one.

        Raises BadInput if the folder has answers to others.
        """
        log = cls(out.absolute().with_name(f"{out.name}.unfinished"))
        path, text = log.folder / "about.json", orjson.dumps(about, default=str)
        if path.exists() and path.read_bytes() != text:
            if not all(each.error for each in log.answers().values()):
                raise BadInput(
                    f"{log.folder} has answers to other rows or requests",
                    "Finish that run with its own command, or remove the folder.",
                )
            log.remove()  # nothing was answered, for example because the model's name was wrong
        log.folder.mkdir(exist_ok=True)
        path.write_bytes(text)
        return log

    def add(self, row: int, answer: RowAnswer) -> None:
        """Appends the answer to a row, with one write, so that no reader sees a part of it."""
        if self._file < 0:
            path = self.folder / f"{os.uname().nodename}-{os.getpid()}.jsonl"
            self._file = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)
        os.write(self._file, orjson.dumps([row, *answer]) + b"\n")

    def answers(self) -> dict[int, RowAnswer]:
        """The answers so far by the row's number; an answer replaces an earlier error."""
        answers: dict[int, RowAnswer] = {}
        for path in self.folder.glob("*.jsonl"):
            for line in path.read_bytes().splitlines():
                try:
                    row, *answer = orjson.loads(line)
                except orjson.JSONDecodeError:
                    continue  # the disk was full, or the machine stopped
                if row not in answers or answers[row].error:
                    answers[row] = RowAnswer(*answer)
        return answers

    def remove(self) -> None:
        """Removes the folder, once the result is complete."""
        shutil.rmtree(self.folder)
