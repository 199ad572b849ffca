"""Machines of the tests' own: each has an address, a disk and processes that no other one sees.

They are namespaces of the kernel, which only root can make on Linux, joined by a bridge. The tests
themselves, and the servers that they start on ``GATEWAY``, are outside.
"""

from __future__ import annotations

import fcntl
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path

import psutil

from tests.servers.process import ServerProcess, missing
from tests.support.offline import offline_home

GATEWAY = "10.88.0.1"
"""Where machines reach what runs outside."""
_BRIDGE = "tondo-tests"
_BRIDGE_MAC = "02:00:0a:58:00:01"
"""Without its own, a bridge borrows a link's address, and changes it as machines come and go."""
_PREFIX = "tondo"
_LOCK = Path(tempfile.gettempdir()) / f"{_BRIDGE}.lock"
_START_SECONDS = 30
_APART = ("unshare", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc")
_BEGIN = """
mount --make-rprivate /
mount -t tmpfs -o size=4g none "$1"
mount -t tmpfs -o size=2g none /dev/shm
mount -t tmpfs none /var/tmp
mount -t tmpfs none /run
mkdir /run/sshd
sed "s|:/root:|:$1:|" /etc/passwd > "$1/.passwd"
mount --bind "$1/.passwd" /etc/passwd
touch "$1/.ready"
exec sleep infinity
"""

_REACH = """
import errno, socket, sys
socket.setdefaulttimeout(1)
sys.exit(socket.socket().connect_ex((sys.argv[1], 9)) != errno.ECONNREFUSED)
"""


class Machine:
    """One machine, whose disk is mounted at the same place as those of the others.

    The disk is also the home of this user there, as far as programs ask the system for it.
    """

    def __init__(self, number: int, disk: Path, log: Path) -> None:
        self.address = f"10.88.0.{10 + number}"
        self.disk = disk
        self._name, self._log = f"{_PREFIX}-{number}", log
        self._link = f"{_PREFIX}{number}"
        self._process: ServerProcess | None = None

    def start(self) -> None:
        """Starts it with an empty disk."""
        _ip("netns", "add", self._name)
        _ip("link", "add", self._link, "type", "veth", "peer", "name", "eth0", "netns", self._name)
        _ip("link", "set", self._link, "master", _BRIDGE, "up")
        inside = ("-n", self._name)
        _ip(*inside, "link", "set", "lo", "up")
        _ip(*inside, "addr", "add", f"{self.address}/24", "dev", "eth0")
        _ip(*inside, "link", "set", "eth0", "up")
        # Ray takes the address that a machine would have there, and sends nothing.
        _ip(*inside, "route", "add", "8.8.8.8", "dev", "eth0")
        command = ["ip", "netns", "exec", self._name, *_APART, "sh", "-ec", _BEGIN, "sh"]
        command.append(str(self.disk))
        self._process = ServerProcess(command, self._log, self._log.parent)
        self._process.start(self._is_ready, _START_SECONDS)
        offline_home(self.root())

    def _is_ready(self) -> bool:
        """Whether it has its disk and reaches the others.

        A client that fails to connect at once may wait for minutes before it tries again.
        """
        if self._first() is None or not (self.root() / ".ready").exists():
            return False
        reached = [sys.executable, "-c", _REACH, GATEWAY]
        return subprocess.run(self.entering(*reached), check=False).returncode == 0

    def _first(self) -> int | None:
        """The first process inside, without which all others end."""
        below = psutil.Process(self._process.pid).children(recursive=True) if self._process else []
        return next((p.pid for p in below if p.name() in ("sh", "sleep")), None)

    def runs(self, title: str) -> bool:
        """Whether the title of one of its processes contains this."""
        return bool(self.pids(title))

    def pids(self, title: str) -> set[int]:
        """Its processes whose titles contain this."""
        titled = (
            process.pid
            for process in psutil.process_iter(["cmdline"])
            if title in " ".join(process.info["cmdline"] or ())
        )
        here = _processes_of(self._first())
        return {pid for pid in titled if here and _processes_of(pid) == here}

    def root(self) -> Path:
        """The disk as it is seen from outside."""
        return Path(f"/proc/{self._first()}/root") / self.disk.relative_to("/")

    def entering(self, *command: str) -> list[str]:
        """What runs a command inside."""
        return ["nsenter", "-t", str(self._first()), "-m", "-p", "-n", *command]

    def run(
        self, *command: str, environment: Mapping[str, str], timeout: float = 300
    ) -> subprocess.CompletedProcess[str]:
        """Runs a command inside to its end."""
        return subprocess.run(
            self.entering(*command), env=dict(environment), cwd=self.disk.parent,
            capture_output=True, text=True, timeout=timeout, check=False,
        )  # fmt: skip

    def cut_power(self) -> None:
        """Ends everything on it at once, without a word to others; its disk is lost."""
        if self._process is not None:
            _ip("link", "del", self._link)
            self._process.kill()
            self._process = None
            _ip("netns", "del", self._name)


def _processes_of(pid: int | None) -> str:
    """The namespace that a process sees processes of."""
    try:
        return os.readlink(f"/proc/{pid}/ns/pid")
    except OSError:  # it has ended
        return ""


@contextmanager
def cpu_priority(pid: int) -> Iterator[None]:
    """Gives a process's session more CPU time than the others, if the kernel shares it by session.

    Ray gives a node 30 seconds to start, which is too little when machines share two cores.
    """
    group = Path(f"/proc/{pid}/autogroup")
    with suppress(OSError):
        group.write_text("-6")
    yield
    with suppress(OSError):
        group.write_text("0")


@contextmanager
def network() -> Iterator[None]:
    """Joins the machines that are started meanwhile."""
    if sys.platform != "linux" or os.geteuid() != 0 or shutil.which("ip") is None:
        missing("a network of machines", "it needs Linux, root and iproute2")
    with _LOCK.open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # another test would clear this one's machines away
        _clear()
        _ip("link", "add", _BRIDGE, "address", _BRIDGE_MAC, "type", "bridge")
        try:
            _ip("addr", "add", f"{GATEWAY}/24", "dev", _BRIDGE)
            _ip("link", "set", _BRIDGE, "up")
            yield
        finally:
            _ip("link", "del", _BRIDGE)


def _clear() -> None:
    """Removes what killed tests left: the bridge, and links that the kernel may be removing."""
    for link in Path("/sys/class/net").glob(f"{_PREFIX}*"):
        subprocess.run(["ip", "link", "del", link.name], capture_output=True, check=False)
    names = subprocess.run(["ip", "netns"], capture_output=True, text=True, check=True).stdout
    for line in names.splitlines():
        if line.startswith(f"{_PREFIX}-"):
            _ip("netns", "del", line.split()[0])


def _ip(*arguments: str) -> None:
    subprocess.run(["ip", *arguments], check=True, capture_output=True, timeout=30)
