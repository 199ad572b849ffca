"""Runs an ONNX model whose cost depends on a row's values, in a process that can be ended."""

from __future__ import annotations

import os
import shutil
import sys
from collections.abc import Mapping
from contextlib import nullcontext
from functools import partial
from pathlib import Path
from socket import socket
from time import process_time_ns
from typing import Any

import numpy as np
import orjson

from tondo.features.system.child_process import child_environment, with_tondo_on_path
from tondo.features.system.supervised_process import MemoryExceeded, ProcessEnded
from tondo.training.package.answer import Answer
from tondo.training.package.arrays import Floats, Matrix
from tondo.training.package.child import CHILD_TIMEOUT_S, memory_for_model
from tondo.training.package.devices import CPU, GpuRefused
from tondo.training.package.own_code.main import MESSAGE_SIZES, receive, send
from tondo.training.package.own_code.process import CodeFailed, ScoringProcess
from tondo.training.package.own_code.runtime import ProcessRuntime, ProcessSetup
from tondo.training.package.reasons import summarize_error
from tondo.training.package.row_limits import (
    MAX_ROW_SECONDS,
    MEMORY_PROBLEM,
    TIME_PROBLEM,
    TIME_SIGNAL,
    is_out_of_memory,
    row_memory_limit,
    row_time_limit,
)
from tondo.training.package.runtimes.onnx import OnnxSession

_MODEL_FILE = "model.onnx"
_ROWS_PER_MESSAGE = 32
"""Other requests get their turn, and the deadline is checked, after this many rows."""


class OnnxProcessRuntime(ProcessRuntime):
    """Scores one row at a time. A row that exceeds a limit fails only its own request."""

    has_independent_rows, rows_per_call = True, 1

    def __init__(
        self, path: Path, answer: Answer, device: str, row_seconds: float = MAX_ROW_SECONDS
    ) -> None:
        settings = {"is_single": answer.is_single, "device": device, "seconds": row_seconds}

        def set_up(folder: Path) -> ProcessSetup:
            shutil.copyfile(path, folder / _MODEL_FILE)  # a restart may outlive the original
            return ProcessSetup(partial(_OnnxProcess, folder, settings))

        super().__init__(set_up)

    def predict(self, matrix: Matrix) -> Floats:
        predict, size = super().predict, _ROWS_PER_MESSAGE
        starts = range(0, max(len(matrix), 1), size)
        return np.concatenate([predict(matrix[start : start + size]) for start in starts])


class _OnnxProcess(ScoringProcess):
    def __init__(self, folder: Path, settings: Mapping[str, Any]) -> None:
        environment = with_tondo_on_path(child_environment(None))
        memory = memory_for_model(folder / _MODEL_FILE)
        super().__init__("the model process", ["-m", __name__], folder, environment, memory)
        try:
            reply, _ = self._request([_message(settings)], CHILD_TIMEOUT_S)
            if "refusal" in reply:
                raise GpuRefused(*reply["refusal"])
        except BaseException:
            self.end()
            raise

    def predict(self, matrix: Matrix) -> Floats:
        message = _message({"shape": matrix.shape}, matrix.astype(np.float64).tobytes())
        # The process limits its own CPU time. This timeout only catches one that is stuck.
        timeout_s = CHILD_TIMEOUT_S + MAX_ROW_SECONDS * len(matrix)
        try:
            reply, content = self._request([message], timeout_s)
        except MemoryExceeded:
            raise MemoryExceeded(MEMORY_PROBLEM) from None
        except ProcessEnded:
            if self._process.returncode == -TIME_SIGNAL:
                raise ProcessEnded(TIME_PROBLEM) from None
            raise
        return np.frombuffer(content).reshape(reply["shape"])


def _message(header: Mapping[str, Any], content: bytes = b"") -> bytes:
    text = orjson.dumps(header)
    return MESSAGE_SIZES.pack(len(text), len(content)) + text + content


def _serve(stream: Any, path: Path) -> None:
    settings, _ = receive(stream) or sys.exit()
    try:
        session = OnnxSession(path, settings["is_single"], settings["device"], keeps_memory=False)
    except GpuRefused as error:
        send(stream, {"refusal": [error.what, error.hint]})
        return
    except Exception as error:  # the library's errors have no common base class
        send(stream, {"error": summarize_error(error)})
        return

    def score(row: Any) -> Floats:
        with row_time_limit(settings["seconds"]):
            scores = np.atleast_1d(session.predict(row))
        if len(scores) != len(row):
            raise CodeFailed(f"the model returned {len(scores)} predictions for one row")
        return scores

    send(stream, {"cpu_ns": process_time_ns()})
    # The memory that a GPU maps would count toward the limit.
    with row_memory_limit() if settings["device"] == CPU else nullcontext():
        while message := receive(stream):
            header, content = message
            matrix = np.frombuffer(content).reshape(header["shape"])
            reply: dict[str, Any]
            try:
                scores = np.concatenate([*map(score, np.array_split(matrix, len(matrix) or 1))])
                reply, content = {"shape": scores.shape}, scores.tobytes()
            except Exception as error:
                problem = MEMORY_PROBLEM if is_out_of_memory(error) else summarize_error(error)
                reply, content = {"error": problem}, b""
            send(stream, {**reply, "cpu_ns": process_time_ns()}, content)


if __name__ == "__main__":
    os.dup2(2, 1)
    with socket(fileno=int(sys.argv[1])) as channel, channel.makefile("rwb") as connection:
        _serve(connection, Path(sys.argv[2], _MODEL_FILE))
