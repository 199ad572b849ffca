"""The drills' network loses only what a drill cuts off."""

import socket
import subprocess
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.support.app.machines import GATEWAY, Machine, network

pytestmark = pytest.mark.thorough


def hardware_address(machine):
    return Path(f"/sys/class/net/{machine._link}/address").read_text()


def test_a_response_arrives_although_another_machine_loses_power(tmp_path):
    with ExitStack() as stack:
        stack.enter_context(network())
        (disk := tmp_path / "disk").mkdir()
        machines = [Machine(n, disk, tmp_path / f"machine-{n}.log") for n in range(2)]
        for machine in machines:
            machine.start()
            stack.callback(machine.cut_power)
        # By default, a bridge takes the lowest hardware address of its links.
        lost, survivor = sorted(machines, key=hardware_address)
        subprocess.run(survivor.entering("ip", "neigh", "flush", "all"), check=True)
        listener = stack.enter_context(socket.create_server((GATEWAY, 0)))
        relay = f"cat > /dev/tcp/{GATEWAY}/{listener.getsockname()[1]}"
        sender = stack.enter_context(
            subprocess.Popen(survivor.entering("bash", "-c", relay), stdin=subprocess.PIPE)
        )
        connection = stack.enter_context(listener.accept()[0])
        connection.settimeout(10)  # a machine keeps an outdated hardware address for at least 15 s

        lost.cut_power()
        sender.communicate(b"response")

        assert connection.recv(100) == b"response"
