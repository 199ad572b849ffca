"""Assembles and runs the process of ``tondo serve --follow``."""

from __future__ import annotations

import logging
import re
import socket
from contextlib import ExitStack
from functools import partial

from tondo.app.access.private_urls import is_secure_url
from tondo.app.cluster.lifecycle import ReplicaStores, create_replica
from tondo.app.errors import Conflict, Usage
from tondo.app.installation.compose import Platform
from tondo.app.installation.freshness_file import read_freshness
from tondo.app.installation.home import Home
from tondo.app.installation.tls import open_certificate
from tondo.app.serving.edge.service.following.connection import PlatformConnection
from tondo.app.serving.edge.service.following.features import (
    CopiedFeatures,
    FeatureSource,
    NearbyFeatures,
)
from tondo.app.serving.edge.service.following.follower import Follower, FollowOptions
from tondo.app.serving.edge.service.following.packages import PackageCache
from tondo.app.serving.edge.service.following.record import RecordFile
from tondo.app.serving.edge.service.following.updates import Updater
from tondo.app.serving.edge.service.serving import (
    ServeOptions,
    announce,
    export_age,
    standalone_platform,
)
from tondo.app.serving.followers import NAME_PATTERN
from tondo.features.durations import SECOND
from tondo.features.online.copying.store import FeatureCopy
from tondo.features.online.freshness import Freshness
from tondo.features.online.reads.staleness import LatestFreshness
from tondo.features.online.store import OnlineReads
from tondo.serving.logs import log_as_json
from tondo.serving.monitoring.prometheus import PrometheusExporter
from tondo.serving.prediction_logs.outbox import Outbox
from tondo.serving.reads import ReadCounter
from tondo.serving.replica import Replica
from tondo.serving.web.server import ReplicaServer, bind
from tondo.training.gallery.lock import WriterLock


def serve_following(following: FollowOptions, options: ServeOptions) -> None:
    """Serves the followed deployments until the process is stopped, or the follower is removed."""
    settings = options.settings
    _check_options(following, options)
    log_as_json(logging.getLogger("tondo"))
    platform = standalone_platform(settings, Home(settings.home).follower)
    certificate = open_certificate(settings.tls)
    with ExitStack() as stack:
        listener = stack.enter_context(bind(settings.http.host, settings.http.port))
        platform.home.make()
        try:
            stack.callback(WriterLock(platform.home.root / "lock", "tondo serve").release)
        except Conflict as error:
            raise Conflict(error.what, "Give each follower its own TONDO_HOME.") from None
        exporter = PrometheusExporter()
        follower, replica = create_follower(platform, following, options, exporter)
        stack.callback(follower.close)
        stack.callback(replica.close)  # first, so that the last predictions are on disk
        replica.start()
        follower.first_update()
        server = ReplicaServer(replica, exporter, certificate)
        follower.on_removed = server.stop
        follower.start()
        server.run(listener, lambda: announce(replica, listener, options))
    if follower.removal is not None:
        raise follower.removal


def create_follower(
    platform: Platform,
    following: FollowOptions,
    options: ServeOptions,
    exporter: PrometheusExporter,
) -> tuple[Follower, Replica]:
    """Builds a follower and its replica in the platform's home. Neither is started."""
    home, clock = platform.home, platform.clock
    host_name = re.sub(r"[^A-Za-z0-9._-]", "-", socket.gethostname())[:100]
    record = RecordFile(home.root / "follower.json", following.name, host_name)
    check_signer = partial(record.check_signer, options.trusted_keys)
    connection = PlatformConnection(following.urls, following.key, record.record.id, check_signer)
    packages = PackageCache(home, connection, check_signer)
    outbox, copy_file = Outbox(home.spool, following.log_bytes), home.root / "features.db"
    store: OnlineReads
    features: FeatureSource
    if platform.settings.online.servers:
        for file in home.root.glob(f"{copy_file.name}*"):  # erasures would no longer reach it
            file.unlink()
        changes = platform.change_feed(store := platform.store_reads())
        reads = platform.cached_reads(store, changes)
        features = NearbyFeatures(platform.online(), clock)
    else:
        reads = store = copy = FeatureCopy(copy_file)
        changes, features = platform.change_feed(copy), CopiedFeatures(copy, connection, clock)
    freshness = LatestFreshness(
        Freshness(read_freshness(home), record.record.updated_at, options.max_age)
    )
    stores = ReplicaStores(
        store=store,
        reads=reads,
        changes=changes,
        locate=lambda model: packages.artifacts.path(model.digest),
        freshness=freshness,
        keys_file=home.keys,
        spool=outbox,
        check_room=outbox.check_room,
        write_refusals=connection.report_refusals,
        read_counter=ReadCounter(connection.report_lookups),
    )
    replica = create_replica(platform, exporter, stores=stores)
    follower = Follower(
        platform,
        following,
        record=record,
        connection=connection,
        replica=replica,
        updater=Updater(replica, packages, features),
        outbox=outbox,
        freshness=freshness,
    )

    def export_metrics() -> None:
        export_age(exporter, platform, "tondo_follower_silence_s", follower.contacted_at)
        exporter.level("tondo_follower_lease_s", (follower.lease.ends_at - clock.now()) / SECOND)
        exporter.level("tondo_follower_unsent_bytes", outbox.used_bytes)
        exporter.level("tondo_follower_dropped_predictions", follower.dropped_predictions())
        export_age(exporter, platform, "tondo_features_age_s", follower.updated_at)

    replica.metrics.on_flush(export_metrics)
    return follower, replica


def _check_options(following: FollowOptions, options: ServeOptions) -> None:
    if following.name and not re.fullmatch(NAME_PATTERN, following.name):
        raise Usage(
            f"{following.name!r} is not a valid name for a follower",
            "Use up to 100 letters, digits, periods, underscores and hyphens.",
        )
    for url in following.urls:
        if not re.fullmatch(r"https?://[^\s/?#@]+(/[^\s?#]*)?", url):
            raise Usage(f"{url!r} is not a URL", "Use a URL such as https://tondo.example.com")
        if not is_secure_url(url):
            if not options.trusted_keys:
                raise Usage(
                    f"without https, anyone could pose as {url}",
                    "Add --trust with the key that `tondo followers signing-key` prints there.",
                )
            options.say(
                f"Warning: the API key, features and predictions travel to {url} unencrypted"
            )
