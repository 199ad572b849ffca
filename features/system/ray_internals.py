"""All uses of Ray's private APIs, each with the reason it is needed.

Everything else uses Ray's public interfaces. ``make test-ray`` tests these with the newest Ray that
pyproject.toml allows.
"""

from __future__ import annotations

import os
import re
import sys
import threading
import time
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from traceback import walk_stack
from typing import TYPE_CHECKING, Any, Protocol

from tondo.features.system.ray_sessions import (
    SPILL_FOLDER,
    protect_earlier_sessions,
    protect_session,
)
from tondo.features.system.ray_token import ensure_private_token

if TYPE_CHECKING:
    from ssl import SSLContext

    import psutil

_HAPROXY_RULES_PATH = Path(__file__).parents[2] / "configs" / "haproxy.cfg"
_LOOPBACK_BY_WILDCARD = {"*": "127.0.0.1", "0.0.0.0": "127.0.0.1", "::": "::1"}
"""Maps wildcard bind addresses to loopback addresses."""
_HAPROXY_START_S = 0.08
"""The time within which a new HAProxy process usually listens."""
_HAPROXY_REFRESH_S = 1.0
_ADOPTED_POLL_S = 0.1
_RECOVERY_TIMEOUT_S = 120.0
"""How long a restarted Serve controller waits for a replica that may be hanging."""
_SPILL_VARIABLES = ("RAY_object_spilling_directory", "RAY_object_spilling_config")

PRIVATE_FILES_ENV = {"RAY_START_HOOK": "tondo.features.system.ray_internals.keep_ray_files_private"}
"""Makes ``ray start`` call that function before it creates any file."""

HEAD_PROGRAM = """
import gc, sys
for commands in ("serve.scripts", "util.state.state_cli", "dashboard.modules.job.cli"):
    sys.modules[f"ray.{commands}"] = None
gc.disable()
from ray.scripts import scripts
gc.freeze()
gc.enable()
scripts.get_ray_client_dependency_error = lambda: ImportError("not used")
from tondo.features.system.ray_internals import disable_usage_reports
disable_usage_reports()
scripts.main()
"""
"""Runs the ``ray`` CLI with Ray Client and the Serve, state and job commands disabled.

Those commands delay the start and add 70 MB. The Ray Client server opens an extra port, and on
a slow machine it times out after 30 s and stops the head. Ray skips that server only if its
dependencies are missing.
"""

_DASHBOARD_PROGRAM = """
import runpy, sys
from ray.dashboard.modules.usage_stats.usage_stats_head import UsageStatsHead
async def do_nothing(self): pass
UsageStatsHead.run = do_nothing
del sys.argv[0]
runpy.run_path(sys.argv[0], run_name="__main__")
"""


def disable_usage_reports() -> None:
    """Keeps the clusters that this process starts from contacting other machines on their own.

    Even with its statistics off, Ray queries the clouds' metadata addresses, and reports that they
    are off. It has no setting for that. The calls come from the dashboard's process, which Ray
    also starts for a cluster without a dashboard.
    """
    from ray._private import ray_constants, services

    os.environ["RAY_USAGE_STATS_ENABLED"] = "0"
    start_process = services.start_ray_process
    if start_process.__module__ == __name__:
        return

    def start_silent_process(command: list[str], kind: str, *arguments: Any, **options: Any) -> Any:
        if kind == ray_constants.PROCESS_TYPE_DASHBOARD:
            script = next(i for i, word in enumerate(command) if word.endswith("dashboard.py"))
            # With -P, files in the user's folder cannot replace the modules that Ray imports.
            command = [sys.executable, "-P", "-c", _DASHBOARD_PROGRAM, *command[script:]]
        return start_process(command, kind, *arguments, **options)

    services.start_ray_process = start_silent_process


def keep_ray_files_private(*_: object) -> None:
    """Makes the token private, and the sessions of the nodes that this process starts.

    Ray has no setting for the modes of its folders, and chooses a session's name itself.
    """
    from ray._private.node import Node

    ensure_private_token()
    create_folders = Node._init_temp
    if create_folders.__module__ == __name__:
        return

    def create_private_folders(node: Any, running_node: Any) -> None:
        create_folders(node, running_node)
        if running_node is None:
            session, options = Path(node._session_dir), node._ray_params
            protect_session(session)
            protect_earlier_sessions(session.parent)
            if not options.object_spilling_directory and os.environ.keys().isdisjoint(
                _SPILL_VARIABLES
            ):
                options.object_spilling_directory = str(session / SPILL_FOLDER)

    Node._init_temp = create_private_folders


def start_private_ray(**options: Any) -> Any:
    """Starts a cluster for this process, without a dashboard. ``options`` go to ``ray.init``."""
    import ray

    disable_usage_reports()
    keep_ray_files_private()
    return ray.init(address="local", include_dashboard=False, **options)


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


def keep_replicas_during_recovery() -> None:
    """Makes a restarted Serve controller wait for all replicas before it scales or reroutes.

    The controller calls this at startup. After a head is lost, replicas can take over a minute to
    answer the new one, although they still serve requests. Serve would remove their routes after
    10 s, and kill them after 30 s. HAProxy's own checks find dead replicas meanwhile.
    """
    from ray.serve._private import controller
    from ray.serve._private.deployment_state import DeploymentState, DeploymentStateManager

    controller.RECOVERING_LONG_POLL_BROADCAST_TIMEOUT_S = _RECOVERY_TIMEOUT_S
    deadline = time.monotonic() + _RECOVERY_TIMEOUT_S
    update = DeploymentStateManager.update
    check_startup = DeploymentState._check_startup_replicas
    scale = DeploymentState.scale_deployment_replicas

    def update_and_note_recovery(*arguments: Any, **options: Any) -> Any:
        nonlocal deadline
        if not (is_recovering := update(*arguments, **options)):
            deadline = 0.0
        return is_recovering

    def check_patiently(self: Any, original_state: Any, stop_on_slow: bool = False) -> Any:
        return check_startup(self, original_state, stop_on_slow and time.monotonic() > deadline)

    def scale_after_recovery(*arguments: Any, **options: Any) -> Any:
        # Until then, routes do not change, so a rolling update would stop the only routed replicas.
        return scale(*arguments, **options) if time.monotonic() > deadline else ([], None)

    DeploymentStateManager.update = update_and_note_recovery
    DeploymentState._check_startup_replicas = check_patiently
    DeploymentState.scale_deployment_replicas = scale_after_recovery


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


def bind_to_node_address() -> None:
    """Binds a starting replica's internal gRPC server to the node's address.

    The server unpickles what it receives, and would listen on all interfaces. Serve has no setting
    for that.
    """
    import ray
    from ray.serve._private import replica

    original_bind, node_ip = replica.add_port_to_grpc_server, ray.util.get_node_ip_address()

    def bind_to_node(server: object, address: str) -> int:
        return int(
            original_bind(
                server, address.replace("[::]", f"[{node_ip}]" if ":" in node_ip else node_ip)
            )
        )

    replica.add_port_to_grpc_server = bind_to_node


def split_replica_port(context: SSLContext | None) -> None:
    """Makes Serve's HTTP server listen on loopback, and with ``context`` on the node's address.

    Serve's own TLS options do not check the client's certificate, and would also slow down the
    requests from the same node.
    """
    import socket

    import ray
    from ray._common.network_utils import get_localhost_ip
    from ray.serve._private import http_util

    loopback, node_ip = get_localhost_ip(), ray.util.get_node_ip_address()

    async def start_server(app: Any, options: Any, **arguments: Any) -> Any:
        local_options = options.model_copy(update={"host": loopback})
        if node_ip == loopback or options.host in (loopback, "localhost"):
            return await http_util.start_asgi_http_server(app, local_options, **arguments)
        family = socket.AF_INET6 if ":" in node_ip else socket.AF_INET
        try:
            listener = socket.create_server((node_ip, options.port), family=family)
        except OSError as error:  # Serve then tries another port
            raise RuntimeError(f"cannot listen on {node_ip}:{options.port}") from error
        try:
            task, server = await http_util.start_asgi_http_server(app, local_options, **arguments)
        except RuntimeError:
            listener.close()
            raise
        listen = server.startup

        async def listen_on_both(sockets: list[socket.socket]) -> None:
            await listen(sockets)
            local_servers, server.config.ssl = server.servers, context
            await listen([listener])
            server.servers += local_servers

        server.startup = listen_on_both  # the task has not run yet
        return task, server

    # Patching a module would miss the proxy, whose class is pickled with a copy of its globals.
    for frame, _ in walk_stack(sys._getframe()):
        if "start_asgi_http_server" in frame.f_code.co_names:
            frame.f_globals["start_asgi_http_server"] = start_server
            return
    raise RuntimeError("this version of Serve opens its ports in a way that Tondo cannot secure")


def draining_node_ids() -> frozenset[str]:
    """Returns the nodes that are being drained, which ``ray.nodes`` lists as alive."""
    from ray._private.state import state

    return frozenset(state.get_draining_nodes())


def get_serve_applications() -> Mapping[str, Any]:
    """Returns the details of all Serve applications, keyed by name.

    The public ``serve.status`` omits routes and replicas. It is also too slow for polling, because
    it pickles the router class for every deployment.
    """
    from ray.serve.context import _get_global_client

    client = _get_global_client(raise_if_no_controller_running=False)
    return client.get_serve_details()["applications"] if client else {}


def allow_serve_calls_in_threads() -> None:
    """Lets several threads of this process build Serve's configurations at the same time.

    For each one, Serve registers its router's module with cloudpickle, and then unregisters it.
    When two threads overlap, the second would fail because the first has already done that.
    """
    from ray import cloudpickle

    unregister = cloudpickle.unregister_pickle_by_value

    def unregister_if_registered(module: object) -> None:
        with suppress(ValueError, KeyError):
            unregister(module)

    cloudpickle.unregister_pickle_by_value = unregister_if_registered


def serve_latency_buckets() -> list[float]:
    """Returns Serve's latency histogram buckets, which must match across processes."""
    from ray.serve._private.constants import REQUEST_LATENCY_BUCKETS_MS

    return list(REQUEST_LATENCY_BUCKETS_MS)


def wait_for_proxies() -> None:
    """Waits until HAProxy has all routes. The public API does this only in ``serve.run``."""
    from ray.serve.context import _get_global_client

    _get_global_client().wait_for_proxies_serving()


def with_fixed_version(deployment: Any) -> Any:
    """Pins a deployment's version, so that Serve retains its replicas when the route changes."""
    return deployment.options(version="own", _internal=True)


def delete_application(name: str) -> None:
    """Starts deleting a Serve application. The public API blocks until its requests finish."""
    from ray import serve

    serve.delete(name, _blocking=False)


def create_trainer_class(ray_class: Any, at_start: Callable[[], None]) -> Any:
    """Subclasses a Ray trainer to call ``at_start`` in each worker and drop two unused callbacks.

    One callback is for Ray datasets. The other frees a dead run's resources, which Ray does anyway,
    and looks for the run in the machine's most recently started cluster. If that is the wrong
    cluster, it stops a live run or delays its exit by 12 s. Ray's public callbacks run in the
    controller, but signals can be handled only in a worker's main thread.
    """
    from ray.train.v2._internal.callbacks import datasets, placement_group_callback
    from ray.train.v2._internal.execution.callback import WorkerCallback

    class StartupCallback(WorkerCallback):  # type: ignore[misc]
        def after_init_train_context(self) -> None:
            at_start()

    unused = (datasets.DatasetsCallback, placement_group_callback.PlacementGroupCleanerCallback)

    class Trainer(ray_class):  # type: ignore[misc]
        def _create_default_callbacks(self) -> list[Any]:
            default_callbacks = super()._create_default_callbacks()
            required_callbacks = [
                callback for callback in default_callbacks if not isinstance(callback, unused)
            ]
            return [*required_callbacks, StartupCallback()]

    return Trainer


def matches_selector(node: Mapping[str, Any], selector: Mapping[str, str]) -> bool:
    """Whether a node matches a Ray label selector.

    With the public API, the only way to find out is to schedule work.
    """
    from ray._raylet import node_labels_match_selector  # type: ignore[attr-defined]

    return bool(node_labels_match_selector(node["Labels"], dict(selector)))


def per_node_limit(count: int) -> dict[str, float]:
    """Returns a new resource request, of which any node can satisfy ``count`` at a time.

    Serve's ``max_replicas_per_node`` also counts old replicas, which must then stop before new ones
    can start.
    """
    from ray._raylet import IMPLICIT_RESOURCE_PREFIX  # type: ignore[attr-defined]

    return {f"{IMPLICIT_RESOURCE_PREFIX}{os.urandom(6).hex()}": 1 / count}


def watch_datasets(observe: Callable[[list[dict[str, Any]], float], None]) -> None:
    """Calls ``observe`` once a second while a dataset runs. If it raises, the dataset fails.

    It gets the unfinished operators, and the seconds since the last output of any operator. The
    public API does not show which resources an operator is waiting for.
    """
    from ray.data import DataContext
    from ray.data._internal.execution.execution_callback import ExecutionCallback

    class Callback(ExecutionCallback):  # type: ignore[misc]
        def before_execution_starts(self, executor: Any) -> None:
            self._outputs = 0
            self._observed_at = self._output_at = time.monotonic()

        def on_execution_step(self, executor: Any) -> None:
            if (now := time.monotonic()) < self._observed_at + 1:
                return
            self._observed_at = now
            outputs = sum(op.metrics.num_task_outputs_generated for op in executor._topology)
            if outputs != self._outputs:
                self._outputs, self._output_at = outputs, now
            operators = [op for op in executor._topology if not op.has_execution_finished()]
            observe([_describe_operator(op, operators) for op in operators], now - self._output_at)

    # A class in custom_execution_callback_classes would be pickled for every worker.
    classes = [*DataContext.get_current().execution_callback_classes, Callback]
    DataContext.execution_callback_classes = property(lambda _: list(classes))


def _describe_operator(operator: Any, operators: list[Any]) -> dict[str, Any]:
    consumers = list(operator.output_dependencies)
    for consumer in consumers:
        consumers.extend(consumer.output_dependencies)
    pools = operator.get_autoscaling_actor_pools()
    return {
        "name": operator.name,
        "options": getattr(operator, "_ray_remote_args", {}),
        "actors": sum(min(pool.min_size(), pool.num_running_actors()) for pool in pools),
        "consumers": [index for index, other in enumerate(operators) if other in consumers],
    }


def is_draining(node_id: str) -> bool:
    """Whether a node is being drained before removal.

    ``ray.train.get_preemption_info`` needs an extra process per training run, which takes seconds
    to start, and all workers must call it together.
    """
    return node_id in draining_node_ids()


def detached_actor_resources() -> list[tuple[str, dict[str, float]]]:
    """Returns the node ID and the reserved resources of each detached actor, such as a replica.

    The public state API needs the dashboard, which jobs and other nodes may not reach.
    """
    import ray
    from ray.core.generated.gcs_pb2 import ActorTableData

    table = ray._private.state.state._connect_and_get_accessor().get_actor_table(None, "ALIVE")
    actors = (actor for actor in map(ActorTableData.FromString, table) if actor.is_detached)
    return [(actor.node_id.hex(), dict(actor.required_resources)) for actor in actors]


@dataclass(frozen=True, slots=True)
class SharedValues:
    """A cluster-wide store for small values, backed by Ray's internal key-value store.

    The public alternative is an actor, which needs an extra process and is lost if its node fails.
    """

    namespace: bytes

    def get(self, name: str) -> bytes | None:
        """Returns the value for a name, or None if it is not set."""
        value: bytes | None = _internal_kv()._internal_kv_get(
            name.encode(), namespace=self.namespace
        )
        return value

    def put(self, name: str, value: bytes) -> None:
        """Stores a value, replacing any existing one."""
        _internal_kv()._internal_kv_put(name.encode(), value, namespace=self.namespace)

    def remove(self, name: str) -> None:
        """Deletes the named value if it exists."""
        _internal_kv()._internal_kv_del(name.encode(), namespace=self.namespace)

    def names(self, prefix: str) -> list[str]:
        """Returns all names that start with ``prefix``."""
        names = _internal_kv()._internal_kv_list(prefix.encode(), namespace=self.namespace)
        return [name.decode() for name in names]


def _internal_kv() -> Any:
    from ray.experimental import internal_kv

    return internal_kv


def mute_warnings() -> None:
    """Suppresses Ray's node warnings in this process's output.

    ``log_to_driver`` affects only worker output.
    """
    import ray

    ray._private.worker._worker_logs_enabled = False


def disconnect() -> None:
    """Stops the threads of Serve's handles, then disconnects this process from Ray.

    An autoscaling application's handles report their load in the background. Without a connection,
    their next call would start a new cluster. The public API can only stop all of Serve.
    """
    import ray

    _stop_handles()
    ray.shutdown()


def prevent_reconnect() -> None:
    """Prevents background threads from reconnecting to Ray while the process exits.

    Ray would connect to the most recently started local cluster, which may be the wrong one.
    """
    from ray._private import auto_init_hook

    auto_init_hook.enable_auto_connect = False
    _stop_handles()
    _pause_routers()


def _pause_routers(seconds: float = 10) -> None:
    """Keeps the thread of Serve's routers busy for the rest of the exit.

    It polls the controller even without handles. Once Ray has shut down, that ends the process
    with exit code 1.
    """
    router = sys.modules.get("ray.serve._private.router")
    if loop := router and router.SingletonThreadRouter._asyncio_loop:
        is_paused = threading.Event()
        loop.call_soon_threadsafe(is_paused.set)
        loop.call_soon_threadsafe(time.sleep, seconds)
        is_paused.wait(seconds)


def _stop_handles() -> None:
    context = sys.modules.get("ray.serve.context")
    if context is not None and context._global_client is not None:
        context._global_client.shutdown_cached_handles()


def build_cluster_info(
    url: str, headers: Mapping[str, str], metadata: Mapping[str, str] | None
) -> Any:
    """Builds the ``ClusterInfo`` that Ray's job client expects from a custom address module.

    Ray keeps this protocol for hosted clusters, but does not document it.
    """
    from ray.dashboard.modules.dashboard_sdk import ClusterInfo

    return ClusterInfo(url, metadata=dict(metadata or {}), headers=dict(headers))


def job_client(dashboard_url: str) -> Any:
    """Connects a Ray job client to a dashboard. Raises OSError or RuntimeError on failure."""
    from ray.job_submission import JobSubmissionClient

    client = _create_pinned_client(JobSubmissionClient, dashboard_url)
    client._check_connection_and_version(min_version="2.0")
    return client


def list_actors(dashboard_url: str, limit: int) -> list[Any]:
    """Lists actor states from this dashboard, ignoring Ray's address environment variables."""
    from ray.util.state.api import StateApiClient
    from ray.util.state.common import ListApiOptions, StateResource

    client, options = (
        _create_pinned_client(StateApiClient, dashboard_url),
        ListApiOptions(limit=limit),
    )
    return list(client.list(StateResource.ACTORS, options, raise_on_missing_output=False))


def _create_pinned_client(client_class: type, dashboard_url: str) -> Any:
    """Creates a Ray client that is pinned to a dashboard address.

    Bypasses the constructor, which prefers ``RAY_API_SERVER_ADDRESS`` and ``RAY_ADDRESS``. Changing
    those variables would redirect the user's clients in other threads.
    """
    from ray.dashboard.modules.dashboard_sdk import SubmissionClient

    client: Any = object.__new__(client_class)
    SubmissionClient.__init__(client, dashboard_url)
    return client


def is_state_client() -> bool:
    """Checks the call stack to see whether a Ray state API client is being created.

    The state client reads the same address variable as the job client, so there is no other way to
    distinguish the two.
    """
    from ray.util.state.api import StateApiClient

    constructor = StateApiClient.__init__.__code__
    return any(frame.f_code is constructor for frame, _ in walk_stack(sys._getframe()))


def find_dashboard() -> str:
    """Discovers the Ray dashboard URL, ignoring ``RAY_API_SERVER_ADDRESS``."""
    from ray.dashboard.utils import ray_address_to_api_server_url

    return str(ray_address_to_api_server_url(os.environ.get("RAY_ADDRESS")))


def hidden_namespace(namespace: str) -> str:
    """Adds the internal prefix that hides a namespace's jobs from the Ray dashboard."""
    return f"_ray_internal_{namespace}"


def refresh_auth_mode() -> None:
    """Applies ``RAY_AUTH_MODE=token`` and TLS if Ray was imported before their variables were set.

    Ray reads the mode on import, so a script that begins with ``import ray.data`` could otherwise
    not connect. ``ray.init`` reloads its settings in the same way when it starts a cluster.
    """
    raylet = sys.modules.get("ray._raylet")
    uses_tls = "RAY_USE_TLS" in os.environ
    if raylet is None or not (uses_tls or os.environ.get("RAY_AUTH_MODE") == "token"):
        return
    import ray  # waits if another thread is still importing it

    is_outdated = uses_tls or raylet.get_authentication_mode() != raylet.AuthenticationMode.TOKEN
    if is_outdated and not ray.is_initialized():
        raylet.Config.initialize("")
        raylet.AuthenticationTokenLoader.instance().reset_cache()


def refresh_loopback_mode(environment: Mapping[str, str]) -> None:
    """Stays on loopback if a cluster's variables say so, which Ray also reads only on import."""
    from ray._private import ray_constants

    if environment.get(ray_constants.ENABLE_RAY_CLUSTERS_ENV_VAR) == "0":
        ray_constants.ENABLE_RAY_CLUSTER = False


def observe_all(histogram: Any, values: Iterable[float], tags: dict[str, str]) -> None:
    """Adds values to a histogram. ``observe`` would merge and check the tags again for each."""
    if not histogram._discard_metric:
        histogram._validate_tags(tags := histogram._get_final_tags(tags))
        for value in values:
            histogram._metric.record(value, tags)


def kill_job_supervisor(job_id: str) -> None:
    """Ends an actor that Ray left behind for a failed job. Its name would block the id forever.

    Does nothing unless this process is connected to the cluster.
    """
    import ray
    from ray.dashboard.modules.job.common import (
        JOB_ACTOR_NAME_TEMPLATE,
        SUPERVISOR_ACTOR_RAY_NAMESPACE,
    )

    if ray.is_initialized():
        name = JOB_ACTOR_NAME_TEMPLATE.format(job_id=job_id)
        with suppress(ValueError):
            ray.kill(ray.get_actor(name, SUPERVISOR_ACTOR_RAY_NAMESPACE))
