"""Starts child processes: chooses their environment, and ends them with their parent."""

from __future__ import annotations

import fcntl
import os
import signal
import subprocess
import sysconfig
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any
from weakref import WeakSet

import psutil

from tondo.features.system.process_tree import kill_tree
from tondo.features.system.telemetry import NO_TELEMETRY_ENV

_INHERITED_VARIABLES = (
    "CUDA_VISIBLE_DEVICES",
    "HOME",
    "LANG",
    "LD_LIBRARY_PATH",
    "PATH",
    "TMPDIR",
    "TZ",
)
"""The environment variables passed to user code. Others may contain platform secrets."""
_SINGLE_THREAD_ENV = dict.fromkeys(("OMP_NUM_THREADS", "OPENBLAS_NUM_THREADS"), "1")
_running: WeakSet[ChildProcess] = WeakSet()


class ChildProcess(subprocess.Popen[bytes]):
    """A process with an explicit environment. It dies with this one, and so do its children.

    ``options`` are those of ``Popen``. Leaving a ``with`` block calls ``end``.
    """

    def __init__(
        self,
        command: Sequence[str],
        environment: Mapping[str, str],
        descriptors: Sequence[int] = (),
        **options: Any,
    ) -> None:
        read_end, write_end = os.pipe()
        self._lifeline = os.fdopen(write_end, "wb", buffering=0)
        _running.add(self)
        try:
            super().__init__(
                command,
                env=environment,
                pass_fds=[read_end, *descriptors],
                stdin=subprocess.DEVNULL,
                start_new_session=True,
                **options,
            )
            self._watchdog = _kill_group_on_close(read_end, self.pid)
        except BaseException:
            self._lifeline.close()
            raise
        finally:
            os.close(read_end)

    def __exit__(self, *error: Any) -> None:
        self.end()
        super().__exit__(*error)

    def end(self) -> None:
        """Kills the process and all of its children. Does nothing the second time."""
        if self._lifeline.closed:
            return
        if self.poll() is None:
            with suppress(psutil.NoSuchProcess):  # including children that have left the group
                kill_tree(psutil.Process(self.pid))
        with suppress(ProcessLookupError, PermissionError):  # macOS refuses to signal zombies
            os.killpg(self.pid, signal.SIGKILL)
        self._lifeline.close()
        if self._watchdog is not None:
            self._watchdog.wait()
        self.wait()


def with_tondo_on_path(environ: Mapping[str, str]) -> dict[str, str]:
    """Returns a copy of the environment with Tondo's directory appended to ``PYTHONPATH``.

    The user's own packages come first. An installed Tondo is importable anyway and is not added.
    """
    root = Path(__file__).resolve().parents[2]
    folder = str(root if (root / "tondo.py").is_file() else root.parent)
    paths = environ.get("PYTHONPATH", "").split(os.pathsep)
    if folder in paths or folder in {sysconfig.get_path("purelib"), sysconfig.get_path("platlib")}:
        return dict(environ)
    return {**environ, "PYTHONPATH": os.pathsep.join(filter(None, [*paths, folder]))}


def child_environment(packages_folder: Path | None) -> dict[str, str]:
    """Returns the environment for user code, with its installed requirements on the import path."""
    variables = {name: os.environ[name] for name in _INHERITED_VARIABLES if name in os.environ}
    return {
        **_SINGLE_THREAD_ENV,
        **NO_TELEMETRY_ENV,
        **variables,
        **({"PYTHONPATH": str(packages_folder)} if packages_folder else {}),
    }


def _kill_group_on_close(read_end: int, group: int) -> subprocess.Popen[bytes] | None:
    """Has a process group killed when a pipe closes. Returns the watchdog, if one is needed.

    Unlike ``PR_SET_PDEATHSIG``, this outlasts the calling thread and reaches grandchildren.
    """
    if not hasattr(fcntl, "F_SETSIG"):  # only Linux can send the signal itself
        command = ["/bin/sh", "-c", f"read _; kill -9 -{group} 2>/dev/null"]
        return subprocess.Popen(command, stdin=read_end, start_new_session=True)
    fcntl.fcntl(read_end, fcntl.F_SETOWN, -group)
    fcntl.fcntl(read_end, fcntl.F_SETSIG, signal.SIGKILL)
    fcntl.fcntl(read_end, fcntl.F_SETFL, os.O_ASYNC)
    return None


def _disown_after_fork() -> None:
    """Keeps a forked copy of this process from killing or prolonging the subprocesses."""
    for process in _running:
        process._lifeline.close()


os.register_at_fork(after_in_child=_disown_after_fork)
