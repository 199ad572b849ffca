"""Runs a command on a network that leads nowhere, and records what it tries to send there.

The command gets a network namespace whose default route ends in this process. That covers native
code, and children with any environment. It needs Linux, and root or user namespaces.
"""

from __future__ import annotations

import fcntl
import os
import select
import shutil
import socket
import struct
import subprocess
import sys
from pathlib import Path

OWN_ADDRESS, NEIGHBOR = "192.0.2.1", "192.0.2.2"  # reserved for documentation
OWN_ADDRESS_V6, NEIGHBOR_V6 = "2001:db8::1", "2001:db8::2"
_UNSHARE = ("unshare", "--map-root-user", "--net", "--mount", "--uts")
_DEVICE = "guard"
_TUNSETIFF, _IFF_TUN, _IFF_NO_PI = 0x400454CA, 0x0001, 0x1000
_UDP_HEADER, _DNS_HEADER, _DNS_PORT = 8, 12, 53


class NetworkGuard:
    """Keeps the record of the commands that it wraps in ``folder``."""

    def __init__(self, folder: Path) -> None:
        from tests.servers.process import missing

        if not all(map(shutil.which, ("ip", "unshare"))) or subprocess.call([*_UNSHARE, "true"]):
            missing("A network namespace", "run as root on Linux, with iproute2")
        self._record = folder / "network-attempts.txt"

    def wrap(self, *command: str) -> list[str]:
        """The command line that runs ``command`` under the guard."""
        return [*_UNSHARE, sys.executable, "-P", __file__, str(self._record), *command]

    def attempts(self) -> list[str]:
        """The names that were looked up, and each ``address:port`` that a packet was meant for."""
        return sorted(set(self._record.read_text().splitlines()))


def _set_up_network(folder: Path) -> int:
    """Returns a descriptor that receives all packets for other machines, including DNS queries."""
    device = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(device, _TUNSETIFF, struct.pack("16sH", _DEVICE.encode(), _IFF_TUN | _IFF_NO_PI))
    steps = ["link set lo up", f"link set {_DEVICE} up"]
    steps += [f"addr add {OWN_ADDRESS}/24 dev {_DEVICE}", f"route add 0.0.0.0/0 dev {_DEVICE}"]
    if has_ipv6():
        steps += [f"addr add {OWN_ADDRESS_V6}/64 dev {_DEVICE}", f"route add ::/0 dev {_DEVICE}"]
    subprocess.run(["ip", "-batch", "-"], input="\n".join(steps), text=True, check=True)
    socket.sethostname("guarded")
    files = {
        "hosts": f"127.0.0.1 localhost\n::1 localhost\n{OWN_ADDRESS} guarded\n",
        "nsswitch.conf": "hosts: files dns\n",  # a local resolver would ask from outside
        "resolv.conf": f"nameserver {NEIGHBOR}\noptions timeout:1 attempts:1\n",
    }
    for name, text in files.items():
        (folder / name).write_text(text)
        subprocess.run(["mount", "--bind", folder / name, f"/etc/{name}"], check=True)
    return device


def has_ipv6() -> bool:
    """Whether new network devices can have IPv6 addresses."""
    setting = Path("/proc/sys/net/ipv6/conf/default/disable_ipv6")
    return setting.exists() and setting.read_text().strip() == "0"


def _destination(packet: bytes) -> str | None:
    """Returns a packet's destination or DNS query, or None if it is neither TCP nor UDP."""
    if packet[0] >> 4 == 4:
        protocol, address = packet[9], socket.inet_ntop(socket.AF_INET, packet[16:20])
        segment = packet[4 * (packet[0] & 15) :]
    else:
        protocol, address = packet[6], socket.inet_ntop(socket.AF_INET6, packet[24:40])
        segment = packet[40:]
    if protocol not in (socket.IPPROTO_TCP, socket.IPPROTO_UDP):
        return None
    port = int.from_bytes(segment[2:4])
    if (protocol, port) != (socket.IPPROTO_UDP, _DNS_PORT):
        return f"{address}:{port}"
    labels, question = [], segment[_UDP_HEADER + _DNS_HEADER :]
    while length := question[0]:
        labels.append(question[1 : 1 + length].decode())
        question = question[1 + length :]
    return ".".join(labels)


def _run(record: Path, command: list[str]) -> int:
    device = _set_up_network(record.parent)
    with record.open("a") as attempts, subprocess.Popen(command) as process:
        while (has_packet := select.select([device], [], [], 0.1)[0]) or process.returncode is None:
            process.poll()
            if has_packet and (destination := _destination(os.read(device, 65_536))):
                print(destination, file=attempts, flush=True)
    return process.returncode


if __name__ == "__main__":
    sys.exit(_run(Path(sys.argv[1]), sys.argv[2:]))
