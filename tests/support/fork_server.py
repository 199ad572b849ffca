"""Imports the libraries of model checks once, then forks a child for each request on its input.

A request is a line of JSON for ``_run_child``. The reply is the child's exit status.
"""

from __future__ import annotations

import atexit
import gc
import json
import os
import sys
from importlib import import_module

_PRELOADED = (
    "tondo.training.package.intake",
    "tondo.training.package.runtimes.onnx",
    "tondo.training.package.runtimes.trees",
    "tondo.training.package.structure",
    "tondo.training.package.validation",
    "tondo.training.trainers.xgboost",
    "onnx",
    "pyarrow.dataset",
)


def _run_child(
    code: str, arguments: list[str], environment: dict, folder: str, output: str
) -> None:
    os.chdir(folder)
    os.environ.clear()
    os.environ.update(environment)
    for descriptor, path in enumerate((os.devnull, output, os.devnull)):
        os.dup2(os.open(path, os.O_RDWR), descriptor)
    sys.argv[1:] = arguments
    status = 1
    try:
        exec(code, {})
        status = 0
    except SystemExit as exit_request:
        status = exit_request.code
    finally:
        atexit._run_exitfuncs()
        os._exit(status)


def _serve() -> None:
    sys.modules["sklearn"] = None  # as in the real child
    for module in _PRELOADED:
        import_module(module)
    gc.freeze()
    for line in sys.stdin:
        if (pid := os.fork()) == 0:
            _run_child(**json.loads(line))
        print(os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]), flush=True)


if __name__ == "__main__":
    _serve()
