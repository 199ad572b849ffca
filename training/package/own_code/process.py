"""Starts a custom-code model's process and sends it rows to score."""

from __future__ import annotations

import logging
from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import numpy as np
import orjson

from tondo.features.durations import SECOND
from tondo.features.system.child_process import child_environment
from tondo.features.system.requirements import install_requirements
from tondo.features.system.supervised_process import ProcessEnded as ProcessEnded
from tondo.features.system.supervised_process import SupervisedProcess
from tondo.training.package.arrays import Floats, Matrix
from tondo.training.package.own_code import main
from tondo.training.package.own_code.rounding import lossy_matrix_columns, rounding_warning
from tondo.training.package.own_code.values import split_numeric_columns

_log = logging.getLogger("tondo.serving")


class CodeFailed(Exception):
    """Raised when a model's custom code fails. The message includes the traceback."""

    def __init__(self, trace: str) -> None:
        # The message follows the last frame, and may have several lines.
        _, frame_marker, last_frame = trace.rpartition('\n  File "')
        lines = last_frame.splitlines()[1:] if frame_marker else last_frame.splitlines()
        message = " ".join(line for line in lines if line[:1].strip())
        super().__init__(message if message == trace else f"{message}\n{trace}")


class ScoringProcess(SupervisedProcess, ABC):
    """A subprocess that scores rows. Not thread-safe."""

    result_names: Sequence[str] = ()
    cpu_ns = 0
    """The CPU time of all its threads, as of its last reply."""

    @abstractmethod
    def predict(self, matrix: Matrix) -> Floats:
        """Scores a batch of rows. Raises CodeFailed or ProcessEnded."""

    def _request(self, message_parts: list[bytes], timeout_s: float) -> tuple[Any, bytes]:
        data = self.exchange(message_parts, timeout_s)
        start = main.MESSAGE_SIZES.size + main.MESSAGE_SIZES.unpack_from(data)[0]
        reply = orjson.loads(data[main.MESSAGE_SIZES.size : start])
        self.cpu_ns = reply.get("cpu_ns", self.cpu_ns)
        if reply.get("names"):
            self.result_names = reply["names"]
        if "error" in reply:
            raise CodeFailed(reply["error"])
        return reply, bytes(data[start:])


class ModelProcess(ScoringProcess):
    """A subprocess that runs a custom-code model."""

    def __init__(self, folder: Path, metadata: Mapping[str, Any]) -> None:
        """Starts the process. Raises CodeFailed or ProcessEnded if the model fails to load."""
        self._columns: Mapping[str, str] = metadata["columns"]
        self._time_limit_s = metadata["time_limit"] / SECOND
        # An estimator converts to floats itself, or else has a ``Conversion`` that refuses.
        self._warn_on_rounding = metadata["class"] != "estimator:Estimator"
        self._refuses_rounding: bool = metadata.get("refuses_rounding", False)
        self._warned_columns: set[str] = set()
        # A network gets the packages of its training, which build on the platform's PyTorch.
        is_shared = metadata.get("shares_installed", False)
        environment = child_environment(
            install_requirements(metadata["requirements"], "model", shares_installed=is_shared)
        )
        super().__init__(
            "the model process", [main.__file__], folder, environment, metadata["memory"]
        )
        try:
            self._request([], metadata["load_limit"] / SECOND)
        except BaseException:
            self.end()
            raise

    def predict(self, matrix: Matrix) -> Floats:
        numbers, other_columns = split_numeric_columns(matrix, self._columns)
        if self._warn_on_rounding:
            self._report_rounding(lossy_matrix_columns(matrix, numbers, self._columns))
        header = orjson.dumps({"rows": len(matrix), "others": other_columns})
        message = main.MESSAGE_SIZES.pack(len(header), numbers.nbytes) + header + numbers.tobytes()
        reply, content = self._request([message], self._time_limit_s)
        return np.frombuffer(content).reshape(reply["shape"])

    def _report_rounding(self, rounded_columns: set[str]) -> None:
        if rounded_columns and self._refuses_rounding:
            raise CodeFailed(
                f"{min(rounded_columns)!r} has an integer beyond 2**53, but the model was trained "
                "to receive it as float64. Train it again with declared_types=True in custom_model."
            )
        if names := rounded_columns - self._warned_columns:
            self._warned_columns |= names
            _log.warning("%s", rounding_warning(sorted(names)))
