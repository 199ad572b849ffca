"""Imported at startup, takes from Python on Linux what macOS lacks or refuses.

Libraries keep /proc, because their builds for macOS have other means.
"""

import fcntl
import os
import resource
import socket
import sys

import psutil

_MISSING = {
    os: "fdatasync memfd_create pidfd_open posix_fadvise posix_fallocate sched_getaffinity "
    "sched_setaffinity sched_setscheduler SCHED_IDLE",
    fcntl: "F_GETPIPE_SZ F_SETPIPE_SZ",
    socket: "TCP_INFO TCP_KEEPIDLE",
    resource: "prlimit RUSAGE_THREAD",
    psutil.Process: "cpu_affinity ionice rlimit",
}
os.process_cpu_count = os.cpu_count  # as where sched_getaffinity is missing


def _is_called_by_tondo():
    frame = sys._getframe(2)
    while frame.f_back and "site-packages" not in frame.f_code.co_filename:
        frame = frame.f_back
    return "site-packages/tondo/" in frame.f_code.co_filename


def _refuse(event, arguments):
    if event in ("open", "os.listdir", "os.scandir"):
        if str(arguments[0]).startswith(("/proc", "/sys", "/dev/shm")) and _is_called_by_tondo():
            raise FileNotFoundError(2, "No such file or directory", arguments[0])
    elif event == "resource.setrlimit":
        kind, (limit, _) = arguments
        if kind in (resource.RLIMIT_DATA, resource.RLIMIT_AS) and limit != resource.RLIM_INFINITY:
            raise ValueError("current limit exceeds maximum limit")
    elif event == "ctypes.dlsym" and arguments[1] in ("prctl", "malloc_trim"):
        if _is_called_by_tondo():
            raise AttributeError(arguments[1])
    elif event == "socket.bind" and arguments[1][:1] == "\0" and _is_called_by_tondo():
        raise FileNotFoundError(2, "No such file or directory")


def _only_for_root(function):
    def call(*arguments):
        if _is_called_by_tondo():
            raise psutil.AccessDenied
        return function(*arguments)

    return call


for owner, names in _MISSING.items():
    for name in filter(vars(owner).__contains__, names.split()):
        delattr(owner, name)
psutil._as_dict_attrnames -= set(_MISSING[psutil.Process].split())
psutil.net_connections = _only_for_root(psutil.net_connections)
psutil.Process.memory_full_info = _only_for_root(psutil.Process.memory_full_info)
sys.addaudithook(_refuse)
