"""``tondo doctor``: checks the installation and suggests a fix for each problem."""

from __future__ import annotations

import os
import platform as machine
import shutil
import sys
import tempfile
from collections.abc import Callable, Iterator
from contextlib import suppress
from importlib import metadata
from pathlib import Path
from shlex import quote
from urllib.parse import urlsplit

from tondo.app.access.identity_provider import fetch_signing_keys
from tondo.app.cluster.lifecycle import (
    check_running_tls,
    describe_port_owner,
    find_free_port,
    is_port_free,
    required_ports,
)
from tondo.app.data.features import (
    find_foreign_version,
    foreign_version_error,
    placement_problems,
)
from tondo.app.errors import TondoError
from tondo.app.installation.cluster import haproxy_binary
from tondo.app.installation.compose import Platform
from tondo.app.installation.home import MIN_FREE_BYTES
from tondo.app.installation.libraries import missing_client_errors
from tondo.app.installation.operating_system import HAPROXY_HINT, SHARED_MEMORY
from tondo.app.installation.private_files import exposed_secrets
from tondo.app.installation.settings import single_node_settings
from tondo.app.installation.stores.installation import Installation
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.installation.stores.offline import OfflineStores
from tondo.app.installation.stores.online import OnlineStores
from tondo.app.monitoring.alerts import AlertStore, coverage_gaps
from tondo.app.monitoring.diagnostics.results.status import CheckOutcome
from tondo.app.monitoring.diagnostics.service.certificates import check_certificates
from tondo.app.monitoring.diagnostics.service.ray_state import (
    check_ray_redis,
    find_control_store,
    single_head_hint,
)
from tondo.app.projects.user_code import verify_bundles
from tondo.features import compiled
from tondo.features.durations import SECOND
from tondo.features.errors import DamagedData
from tondo.features.online.backends import ONLINE_STORES
from tondo.features.online.placement.markers import RESERVATION_SUFFIX
from tondo.features.online.provenance import Version
from tondo.features.online.view_ids import base_view_id
from tondo.features.system.extras import install_hint, is_module_missing, packages_install_hint
from tondo.features.system.ray_token import token_file

OK, NOTICE, BROKEN = "ok", "notice", "broken"
_BEFORE_START_HINT = "Before the next tondo up, run: "
"""Hint prefix for changes that only take effect the next time the platform starts."""
_REQUIRED_PACKAGES = (
    "ray",
    "pyarrow",
    "pyiceberg",
    "lmdb",
    "onnxruntime",
    "xgboost",
    "orjson",
    "pydantic",
)


def run_doctor_checks(platform: Platform) -> list[CheckOutcome]:
    """Runs every check in order. An exception in a check is reported as a finding."""
    return [finding for check in _CHECKS for finding in _run_check(check, platform)]


def _run_check(
    check: Callable[[Platform], Iterator[CheckOutcome]], platform: Platform
) -> list[CheckOutcome]:
    name = check.__name__.strip("_").replace("_", " ")
    try:
        return list(check(platform))
    except TondoError as error:
        return [CheckOutcome(name, BROKEN, error.what, error.hint)]
    except OSError as error:
        prefix = f"{error.filename}: " if error.filename else ""
        hint = "Check the path, its permissions and free disk space, or change TONDO_HOME."
        return [CheckOutcome(name, BROKEN, f"{prefix}{error.strerror or error}", hint)]
    except Exception as error:
        return [CheckOutcome(name, BROKEN, f"{type(error).__name__}: {error}", install_hint(error))]


def _python(platform: Installation) -> Iterator[CheckOutcome]:
    yield CheckOutcome("python", OK, f"{machine.python_version()} at {sys.executable}")


def _packages(platform: Installation) -> Iterator[CheckOutcome]:
    versions = {name: _installed_version(name) for name in _REQUIRED_PACKAGES}
    missing_packages = [name for name, version in versions.items() if version is None]
    if missing_packages:
        message = f"missing: {', '.join(missing_packages)}"
        yield CheckOutcome("packages", BROKEN, message, packages_install_hint(*missing_packages))
    else:
        message = ", ".join(f"{name} {version}" for name, version in versions.items())
        yield CheckOutcome("packages", OK, message)


def _compiled_module(platform: Installation) -> Iterator[CheckOutcome]:
    if not compiled.is_compiled():
        yield CheckOutcome(
            "compiled module", NOTICE, compiled.INTERPRETED_MESSAGE, compiled.BUILD_HINT
        )


def _installed_version(name: str) -> str | None:
    try:
        return metadata.version(name)
    except metadata.PackageNotFoundError:
        return None


def _extras(platform: Installation) -> Iterator[CheckOutcome]:
    missing_extras = list(missing_client_errors(platform.settings))
    for error in missing_extras:
        yield CheckOutcome("extras", BROKEN, error.what, error.hint)
    if not missing_extras:
        yield CheckOutcome("extras", OK, "all required client libraries are installed")


def _home(platform: Installation) -> Iterator[CheckOutcome]:
    root = platform.home.make()
    with tempfile.TemporaryFile(dir=root):
        yield CheckOutcome("home", OK, f"{root} is writable")


def _disk(platform: Installation) -> Iterator[CheckOutcome]:
    hint = "Set TONDO_HOME to a folder on a larger disk, or run: tondo lake maintain"
    yield _check_free_space("disk", platform.home.root, MIN_FREE_BYTES, hint)


def _shared_memory(platform: Installation) -> Iterator[CheckOutcome]:
    path, required_bytes = SHARED_MEMORY, platform.settings.ray.object_store_bytes
    if path.exists() and platform.cluster() is None:  # a running cluster has allocated it already
        hint = f"Run: sudo mount -o remount,size={2 * required_bytes} {path}"
        yield _check_free_space("shared memory", path, required_bytes, hint)


def _check_free_space(name: str, path: Path, required_bytes: int, hint: str) -> CheckOutcome:
    free_bytes = shutil.disk_usage(path).free
    message = f"{free_bytes / 2**30:.1f} GiB free"
    if free_bytes >= required_bytes:
        return CheckOutcome(name, OK, message)
    return CheckOutcome(name, NOTICE, f"{message}, needs {required_bytes / 2**30:.1f} GiB", hint)


def _settings(platform: Installation) -> Iterator[CheckOutcome]:
    yield CheckOutcome("settings", OK, "the settings file and TONDO_* variables are valid")


def _ports(platform: Installation) -> Iterator[CheckOutcome]:
    if platform.cluster() is not None:
        yield CheckOutcome("ports", OK, "in use by this running installation")
        return
    for listener in required_ports(platform.settings):
        name = f"port {listener.port}"
        if is_port_free(listener.port, listener.host):
            yield CheckOutcome(name, OK, f"available for {listener.purpose}")
        else:
            message = (
                f"needed for {listener.purpose}, in use by {describe_port_owner(listener.port)}"
            )
            yield CheckOutcome(
                name, BROKEN, message, f"Run: export {listener.variable}={find_free_port()}"
            )


def _certificates(platform: Installation) -> Iterator[CheckOutcome]:
    return check_certificates(platform.settings.tls, platform.clock.now())


def _bindings(platform: Installation) -> Iterator[CheckOutcome]:
    settings = platform.settings
    if platform.cluster() is not None:  # otherwise `tondo up` will generate what is missing
        check_running_tls(settings)
    if not settings.http.is_local:
        tls = "with TLS" if settings.serves_tls else "without TLS of its own"
        yield CheckOutcome("predictions", OK, f"on {settings.http.host}, {tls}")


def _single_sign_on(platform: Installation) -> Iterator[CheckOutcome]:
    if issuer := platform.settings.sign_on.issuer:
        fetch_signing_keys(issuer)
        yield CheckOutcome("single sign on", OK, f"{issuer} is reachable")


def _haproxy(platform: Installation) -> Iterator[CheckOutcome]:
    if binary := haproxy_binary():
        yield CheckOutcome("haproxy", OK, str(binary))
        return
    effect = "Ray's own proxy is slower and does not retry a request when its replica dies"
    yield CheckOutcome("haproxy", NOTICE, f"not installed; {effect}", HAPROXY_HINT)


def _online_store(platform: Platform) -> Iterator[CheckOutcome]:
    for kind in platform.settings.online.stores:
        try:
            yield _probe_online_store(platform, kind)
            if ONLINE_STORES[kind].can_lose_data:
                yield from _lost_data(platform, kind)
        except TondoError as error:
            yield CheckOutcome("online store", BROKEN, error.what, error.hint)
    yield from _foreign_versions(platform)


def _lost_data(platform: OnlineStores, kind: str) -> Iterator[CheckOutcome]:
    """Reports the views that an eviction, flush or failover has left incomplete."""
    store = platform.online_backend(kind)
    keys = [b"%d" % number for number in range(1_000)]  # enough to reach every shard
    for view in store.views():
        try:
            store.read([(view, key) for key in keys], platform.clock.now())
        except DamagedData as error:
            command = f"tondo features materialize {quote(base_view_id(view))}"
            yield CheckOutcome("online store", BROKEN, error.what, command)


def _foreign_versions(platform: Platform) -> Iterator[CheckOutcome]:
    if not platform.settings.online.servers:
        return
    with suppress(TondoError):  # other checks report stores that cannot be read
        for view in platform.library().views():
            if find_foreign_version(platform, view) is not None:
                error = foreign_version_error(view)
                yield CheckOutcome("online store", BROKEN, error.what, error.hint)


def _placement(platform: Platform) -> Iterator[CheckOutcome]:
    for problem in placement_problems(platform):
        state = BROKEN if problem.is_broken else NOTICE
        yield CheckOutcome("placement", state, problem.message, problem.hint)


def _probe_online_store(platform: Installation, kind: str) -> CheckOutcome:
    probe_version = Version("doctor@0", 1, 0)
    with tempfile.TemporaryDirectory(dir=platform.home.root) as folder:
        store = ONLINE_STORES[kind].open(platform.settings.online, Path(folder), platform.clock)
        store.write_tail(probe_version, [(b"k", b"v")])
        store.drop(probe_version)
    backend = kind if kind in platform.settings.online.servers else "the local disk"
    return CheckOutcome("online store", OK, f"writes to {backend}")


def _shared_cache(platform: OnlineStores) -> Iterator[CheckOutcome]:
    cache = platform.shared_cache()
    if cache is None:
        yield CheckOutcome("shared cache", OK, "not configured; each replica has its own cache")
        return
    cache.put([(b"doctor", b"v", SECOND)])
    if cache.get([b"doctor"]) != [b"v"]:
        settings = platform.settings.online
        password_file = settings.cache_redis_password_file
        auth_prefix = f"REDISCLI_AUTH=$(cat {quote(password_file)}) " if password_file else ""
        command = f"{auth_prefix}redis-cli -u {settings.cache_redis_url} config set maxmemory 1gb"
        yield CheckOutcome(
            "shared cache", BROKEN, "Redis has no room for new entries", f"Run: {command}"
        )
    elif _has_head_state(platform.settings.online.cache_redis_url) and cache.may_evict():
        message = "this Redis server stores the Ray head's state but evicts keys when full"
        hint = "Set maxmemory-policy to noeviction, and set maxmemory high enough for the cache."
        yield CheckOutcome("shared cache", BROKEN, message, hint)
    else:
        yield CheckOutcome("shared cache", OK, "Redis accepts writes")


def _has_head_state(url: str) -> bool:
    """Returns whether KubeRay configured the Ray head to store its state in this Redis server."""
    redis_url, head_url = urlsplit(url), urlsplit(os.environ.get("RAY_REDIS_ADDRESS", ""))
    return (redis_url.hostname, redis_url.port or 6379) == (head_url.hostname, head_url.port)


def _head(platform: Installation) -> Iterator[CheckOutcome]:
    settings, cluster = platform.settings, platform.cluster()
    if single_node_settings(settings) or (
        cluster.is_managed if cluster else settings.http.is_local
    ):
        return
    if settings.ray.redis_url and not is_module_missing("redis"):  # Ray has its own client
        check_ray_redis(settings)
    if hint := single_head_hint(settings, find_control_store() if cluster else None):
        message = "a single point of failure: Ray keeps its state only in the head's memory"
        yield CheckOutcome("head", NOTICE, message, hint)
    else:
        yield CheckOutcome("head", OK, "can be replaced: Ray keeps its state in Redis")


def _data_centres(platform: OnlineStores) -> Iterator[CheckOutcome]:
    for name, views in _missed_writes(platform):
        if views:
            message = f"{name} was down and missed writes to {', '.join(views)}; reads are rerouted"
            names = dict.fromkeys(view.partition("@")[0] for view in views)
            commands = " && ".join(f"tondo features materialize {view}" for view in names)
            yield CheckOutcome("data centres", NOTICE, message, f"Run: {commands}")
        else:
            yield CheckOutcome("data centres", OK, f"{name} is up to date")


def _missed_writes(platform: OnlineStores) -> Iterator[tuple[str, list[str]]]:
    """Yields each data center of the online stores, and the views that are incomplete there."""
    settings = platform.settings.online
    for kind in settings.stores:
        if find_views := ONLINE_STORES[kind].missed_writes:
            for name, views in find_views(settings, platform.clock).items():
                # Materializing a view that is in another store would not rewrite its markers here.
                view_ids = (view for view in views if not view.endswith(RESERVATION_SUFFIX))
                locate = platform.online().locate
                yield name, [view for view in view_ids if locate(view).store == kind]


def _lake(platform: OfflineStores) -> Iterator[CheckOutcome]:
    sizes = platform.table_sizes() if platform.has_lake else {}
    text = f"{len(sizes)} tables, {sum(s.rows for s in sizes.values()):,} rows"
    yield CheckOutcome("lake", OK, text if platform.has_lake else "empty")


def _writers(platform: Installation) -> Iterator[CheckOutcome]:
    for name, path in (("catalog", platform.home.catalog), ("gallery", platform.home.gallery)):
        yield CheckOutcome(f"{name} writer", OK, platform.database(path).lock_holder() or "none")


def _alerts(platform: Installation) -> Iterator[CheckOutcome]:
    if platform.cluster() is None:
        return
    alerts = AlertStore(platform.home.alerts).read(platform.clock.now())[0]
    problems = [f"{alert.resource}: {alert.text}" for alert in coverage_gaps(platform)]
    problems += [f"{alert.resource}: {alert.text}" for alert in alerts if alert.ended is None]
    if not problems:
        yield CheckOutcome("alerts", OK, "checked within the last minute; no open alerts")
        return
    suffix = f" (and {len(problems) - 1} more)" if len(problems) > 1 else ""
    yield CheckOutcome("alerts", NOTICE, problems[0] + suffix, "Run: tondo alerts list")


def _keys(platform: MetadataStores) -> Iterator[CheckOutcome]:
    path = platform.home.operator_key
    if not path.exists():
        yield CheckOutcome("operator key", OK, "will be created by tondo up")
        return
    if not platform.keys().is_unrestricted(path.read_text().strip()):
        yield CheckOutcome("operator key", BROKEN, "not found in keys.json", "Run: tondo up")
    else:
        yield CheckOutcome("operator key", OK, "valid")


def _code(platform: MetadataStores) -> Iterator[CheckOutcome]:
    bundle_count, problems = verify_bundles(platform)
    for each in problems:
        yield CheckOutcome("code", BROKEN if each.is_current else NOTICE, each.message, each.hint)
    if bundle_count and not problems:
        yield CheckOutcome("code", OK, f"all code bundles match their digests ({bundle_count:,})")


def _secret_files(platform: Installation) -> Iterator[CheckOutcome]:
    for error in exposed_secrets(platform.settings):
        yield CheckOutcome("secrets", BROKEN, error.what, error.hint)


def _ray_token(platform: Installation) -> Iterator[CheckOutcome]:
    mode = os.environ.get("RAY_AUTH_MODE", "token")
    if mode != "token":
        message = f"RAY_AUTH_MODE={mode}: anyone with access to Ray's port can run code here"
        yield CheckOutcome("ray token", NOTICE, message, f"{_BEFORE_START_HINT}unset RAY_AUTH_MODE")
        return
    path = token_file()
    if path is None or not path.exists():
        yield CheckOutcome(
            "ray token", OK, "set in the environment, or will be created by tondo up"
        )
    else:
        yield CheckOutcome("ray token", OK, f"in {path}")


_CHECKS = (
    *(_python, _packages, _extras, _settings, _home, _disk, _shared_memory, _ports, _bindings),
    *(_single_sign_on, _haproxy, _online_store, _data_centres, _shared_cache, _lake, _writers),
    *(_head, _placement, _code, _alerts, _keys, _ray_token, _certificates, _compiled_module),
    _secret_files,
)
