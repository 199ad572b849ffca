"""Makes Serve run HAProxy with our rules, and keep its port open."""

from __future__ import annotations

import os
import re
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any, Protocol

if TYPE_CHECKING:
    import psutil

_HAPROXY_RULES_PATH = Path(__file__).parents[3] / "configs" / "haproxy.cfg"
_LOOPBACK_BY_WILDCARD = {"*": "127.0.0.1", "0.0.0.0": "127.0.0.1", "::": "::1"}
"""Maps wildcard bind addresses to loopback addresses."""
_HAPROXY_START_S = 0.08
"""The time within which a new HAProxy process usually listens."""
_HAPROXY_REFRESH_S = 1.0
_ADOPTED_POLL_S = 0.1


@dataclass(frozen=True, slots=True)
class HAProxyNode:
    """A node's ``address``, and where its HAProxy listens and keeps its files.

    ``running_since`` is when an HAProxy started that has outlived its manager (UTC µs).
    """

    address: str
    host: str
    port: int
    folder: Path
    threads: int
    raylet_pid: int
    running_since: int | None


class HAProxyCompanion(Protocol):
    """Configures a node's HAProxy, and reads the log that its threads write to ``log_fds``."""

    log_fds: list[int]

    def guard(self, pid: int) -> None:
        """Ensures that an HAProxy process stops with the node, even if its manager is dead."""
        ...

    def refresh(self) -> None:
        """Updates what ``configure`` depends on. Called every second, in a thread."""
        ...

    def configure(self, text: str) -> str:
        """Returns the final configuration. HAProxy is reloaded whenever the result changes."""
        ...

    def close(self) -> None:
        """Stops reading the log. Called before a planned HAProxy shutdown."""
        ...


class _AdoptedProcess:
    """An HAProxy that another manager has started, with what Serve uses of a subprocess."""

    _stdout_path = _stderr_path = ""

    def __init__(self, process: psutil.Process) -> None:
        self._process, self.pid = process, process.pid

    @property
    def returncode(self) -> int | None:
        import psutil

        with suppress(psutil.NoSuchProcess):
            if self._process.is_running() and self._process.status() != psutil.STATUS_ZOMBIE:
                return None
        return -1

    def kill(self) -> None:
        self._process.kill()

    async def wait(self) -> None:
        import asyncio

        while self.returncode is None:  # only a parent is notified
            await asyncio.sleep(_ADOPTED_POLL_S)


def prepare_haproxy(accompany: Callable[[HAProxyNode], HAProxyCompanion]) -> None:
    """Patches Serve to run HAProxy with configs/haproxy.cfg, and to keep its port open.

    The Serve controller calls this at startup. Serve does not support custom HAProxy rules, takes
    30 s to detect a dead HAProxy, and starts the replacement without routes. It also ends HAProxy
    with a manager that has died, or else leaves it running after ``ray stop``.

    ``accompany`` is called on each node. It is needed because Serve gives HAProxy no certificates
    and binds its status pages to all interfaces, and because Serve's own request metrics lack a
    model label and drop datagrams under load.
    """
    import asyncio

    import psutil
    from ray._private.utils import get_num_cpus
    from ray.serve._private import haproxy
    from ray.util import get_node_ip_address
    from ray.util.metrics import Counter

    from tondo.features.system.files import atomic_write

    class SupervisedHAProxy(haproxy.HAProxyApi):  # type: ignore[misc]
        """Supervises a node's HAProxy process, which is replaced whenever replicas change."""

        config_file_path: str

        def __init__(self, *arguments: Any, **options: Any) -> None:
            super().__init__(*arguments, **options)
            if "RAY_SERVE_HAPROXY_NBTHREAD" not in os.environ:
                self.cfg.nbthread = haproxy_threads(get_num_cpus(override_docker_cpu_warning=True))
            self._proc: Any = None
            self._replace_lock = asyncio.Lock()
            self._monitor_tasks: set[asyncio.Task[None]] = set()
            self._restart_counter = Counter(
                "tondo_haproxy_restarts_total", "Number of HAProxy restarts"
            )
            self._base_config = self._final_config = ""
            self.cfg.enable_so_reuseport |= self.cfg.nbthread > 1  # each thread has its own sockets
            self._companion = accompany(self._describe_node())
            # Serve has no options for starting HAProxy, the only program that it runs here.
            spawn = asyncio.create_subprocess_exec

            async def spawn_guarded(*command: Any, **files: Any) -> Any:
                inherited = self._companion.log_fds
                process = await spawn(*command, **files, pass_fds=inherited, start_new_session=True)
                self._companion.guard(process.pid)
                return process

            asyncio.create_subprocess_exec = spawn_guarded

        def _describe_node(self) -> HAProxyNode:
            processes = psutil.process_iter(["name", "create_time"])
            survivors = [p for p in processes if p.info["name"] == "haproxy"]
            starts = [p.info["create_time"] for p in survivors if self._is_our_haproxy(p.pid)]
            return HAProxyNode(
                address=get_node_ip_address(),
                host=_LOOPBACK_BY_WILDCARD.get(self.cfg.frontend_host, self.cfg.frontend_host),
                port=self.cfg.frontend_port,
                folder=Path(self.config_file_path).parent,
                threads=self.cfg.nbthread,
                raylet_pid=os.getppid(),
                running_since=int(max(starts) * 1e6) if starts else None,
            )

        def _generate_config_file_internal(self) -> None:
            # A process that is starting must never read Serve's version, which has no TLS.
            path = Path(self.config_file_path)
            draft = path.with_suffix(".draft")
            self.config_file_path = str(draft)
            try:
                super()._generate_config_file_internal()
            finally:
                self.config_file_path = str(path)
            self._base_config = with_rules(draft.read_text())
            self._final_config = self._companion.configure(self._base_config)
            with atomic_write(path) as temp_path:
                temp_path.write_text(self._final_config)

        async def start(self) -> None:
            if (pid := await self._get_running_pid()) is None:
                await super().start()
            else:  # it keeps its routes until the controller has sent them again
                self._proc = _AdoptedProcess(psutil.Process(pid))
                self._monitor(self._watch(self._proc))
            self._monitor(self._follow(self._companion))

        async def reload(self) -> None:
            if self._base_config or self.backend_configs:
                await super().reload()

        def _monitor(self, work: Any) -> None:
            self._monitor_tasks.add(task := asyncio.create_task(work))
            task.add_done_callback(self._monitor_tasks.discard)

        async def _follow(self, companion: HAProxyCompanion) -> None:
            while True:
                await asyncio.sleep(_HAPROXY_REFRESH_S)
                try:
                    await asyncio.to_thread(companion.refresh)
                    base = self._base_config
                    if base and companion.configure(base) != self._final_config:
                        await self.reload()
                except OSError as error:
                    haproxy.logger.error(f"HAProxy's files cannot be updated: {error}")
                except RuntimeError as error:
                    haproxy.logger.error(str(error))
                    self._final_config = ""  # so that the reload is retried

        async def _start_and_wait_for_haproxy(self, *arguments: str, **options: Any) -> Any:
            process = await super()._start_and_wait_for_haproxy(*arguments, **options)
            self._monitor(self._watch(process))
            return process

        async def _wait_for_hap_availability(
            self, proc: Any, *arguments: Any, **options: Any
        ) -> None:
            # Serve sleeps for 0.5 s if its first check fails, and no replica can start meanwhile.
            if self._proc is None:
                await asyncio.sleep(_HAPROXY_START_S)
            await super()._wait_for_hap_availability(proc, *arguments, **options)

        async def _graceful_reload(self) -> None:
            async with self._replace_lock:
                try:
                    await super()._graceful_reload()
                except RuntimeError:  # the old or the new process has died meanwhile
                    await self._restart()

        async def stop(self) -> None:
            for task in self._monitor_tasks:
                task.cancel()
            await asyncio.to_thread(self._companion.close)
            await super().stop()

        async def _watch(self, process: Any) -> None:
            await process.wait()
            while process is self._proc:
                async with self._replace_lock:
                    if process is self._proc:
                        try:
                            await self._restart()
                        except RuntimeError as error:  # after half a second
                            haproxy.logger.error(f"HAProxy failed to restart: {error}")

        async def _restart(self) -> None:
            """Starts a new HAProxy process, which takes over from any that are still running."""
            old_process = self._proc
            haproxy.logger.warning(
                f"HAProxy (pid={old_process.pid}) has died or cannot reload: restarting"
            )
            self._restart_counter.inc()
            if not self._base_config:  # the file has the descriptors of the previous manager
                self._generate_config_file_internal()
            live_pids = [
                str(p.pid) for p in (old_process, *self._old_procs) if p.returncode is None
            ]
            new_process = await self._start_and_wait_for_haproxy(
                *(["-sf", *live_pids] if live_pids else [])
            )
            self._old_procs.append(old_process)
            self._proc = new_process

    haproxy.HAProxyApi = SupervisedHAProxy


def haproxy_threads(cpus: float) -> int:
    """Returns HAProxy's threads for a node. It needs about as much CPU time as the replicas do."""
    return min(max(int(cpus) // 2, 1), 64)  # more would need thread groups


def with_rules(configuration: str) -> str:
    """Adds Tondo's rules to the matching sections of an HAProxy configuration."""
    rules = _HAPROXY_RULES_PATH.read_text()
    extra_sections = [section.partition("\n") for section in _split_sections(rules)]
    parts = list[str]()
    for section in _split_sections(configuration):
        header, newline, lines = section.partition("\n")
        added_rules = "".join(
            rules for header_prefix, _, rules in extra_sections if header.startswith(header_prefix)
        )
        parts += [
            header,
            newline,
            *((lines, added_rules) if header == "defaults" else (added_rules, lines)),
        ]
    return "".join(parts)


def _split_sections(configuration: str) -> list[str]:
    """Splits a configuration into sections, each starting with an unindented keyword."""
    return re.split(r"^(?=\w)", configuration, flags=re.MULTILINE)
