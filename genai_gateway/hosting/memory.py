"""Checks that a model fits before its server starts, so that it never crowds out predictions."""

from __future__ import annotations

import os
import subprocess
from contextlib import suppress

import psutil

from tondo.genai_gateway.hosting.spec import HostingError
from tondo.genai_gateway.operating_system import available_memory_bytes

_RESERVE_BYTES = 500_000_000
"""What must remain for the machine's other processes."""


def require_memory(model: str, weight_bytes: int, working_bytes: int) -> None:
    """Raises HostingError unless this machine has room for the weights and the rest."""
    needed, available = weight_bytes + working_bytes, max(_available_bytes() - _RESERVE_BYTES, 0)
    if needed > available:
        raise HostingError(
            f"{model} needs {_gigabytes(needed)} of memory, of which {_gigabytes(weight_bytes)} "
            f"are weights, but only {_gigabytes(available)} are available",
            "Choose a smaller model or GGUF file, or lower context_tokens or concurrency.",
        )


def require_gpu_memory(model: str, weight_bytes: int) -> None:
    """Raises HostingError if the weights exceed this process's GPUs. vLLM checks the rest."""
    command = ["nvidia-smi", "--query-gpu=memory.free", "--format=csv,noheader,nounits"]
    if devices := os.environ.get("CUDA_VISIBLE_DEVICES"):
        command.append(f"--id={devices}")
    try:
        output = subprocess.run(command, capture_output=True, check=True, timeout=30).stdout
        available = sum(map(int, output.split())) << 20
    except OSError, subprocess.SubprocessError, ValueError:  # another maker's GPUs
        return
    if weight_bytes > available:
        raise HostingError(
            f"the weights of {model} need {_gigabytes(weight_bytes)} of GPU memory, "
            f"but only {_gigabytes(available)} are available",
            "Choose a smaller or quantized model, or raise gpus.",
        )


def _available_bytes() -> int:
    # The system counts mapped weights as a cache that it could free, but their servers need them.
    return available_memory_bytes() - _mapped_weight_bytes()


def _mapped_weight_bytes() -> int:
    sizes = {}
    for process in psutil.process_iter():
        with suppress(psutil.Error, OSError, ValueError, IndexError):
            if process.name() == "llama-server":
                arguments = process.cmdline()
                path = arguments[arguments.index("--model") + 1]
                sizes[path] = os.path.getsize(path)
    return sum(sizes.values())


def _gigabytes(size: int) -> str:
    return f"{size / 1e9:,.1f} GB"
