"""A server for SSH of the tests' own, with a key of its own."""

from __future__ import annotations

import shutil
import subprocess
from collections.abc import Mapping
from pathlib import Path

from tests.servers.process import ServerProcess, missing
from tests.support.app.machines import Machine

_START_SECONDS = 30
_SETTINGS = """
HostKey {key}
AuthorizedKeysFile {key}.pub
StrictModes no
PermitRootLogin yes
PidFile none
Subsystem sftp internal-sftp
SetEnv {variables}
"""


def ssh_key(folder: Path) -> Path:
    """Creates a key, which opens all servers of a test and is theirs too."""
    for program in ("sshd", "rsync"):
        if shutil.which(program, path="/usr/sbin:/usr/bin:/usr/local/bin") is None:
            missing(program, "apt-get install openssh-server rsync")
    key = folder / "key"
    command = ["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", str(key)]
    subprocess.run(command, check=True)
    return key


def start_ssh(machine: Machine, key: Path, variables: Mapping[str, str]) -> None:
    """Lets this user in on a machine, where shells begin with these variables."""
    settings = key.with_name("sshd_config")
    given = " ".join(f'"{name}={value}"' for name, value in variables.items())
    settings.write_text(_SETTINGS.format(key=key, variables=given))
    command = machine.entering("/usr/sbin/sshd", "-D", "-e", "-f", str(settings))
    log = key.with_name(f"ssh-{machine.address}.log")
    server = ServerProcess(command, log, key.parent)
    server.start(lambda: b"Server listening" in log.read_bytes(), _START_SECONDS)
