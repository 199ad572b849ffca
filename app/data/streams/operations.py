"""Operations on streams that consume a Kafka topic."""

from __future__ import annotations

from typing import Annotated

from tondo.app.access.roles import Role
from tondo.app.data.streams.results import ReplayedTopic, ResumedTopic
from tondo.app.data.streams.service import topics
from tondo.app.installation.compose import Platform
from tondo.app.operations.declaring import operation
from tondo.app.operations.fields import (
    AppliedSource,
    Option,
    doc,
)
from tondo.features.system.progress import ProgressCallback


@operation(
    "POST", "/sources/{source}/replay", Role.DEVELOPER, noted="Source", python="replay(source)"
)
def replay_topic(
    platform: Platform, source: AppliedSource, advance: ProgressCallback
) -> ReplayedTopic:
    """Reprocesses a topic's dead letters, and ingests any that are now valid.

    To replay the logged requests of a deployment, use ``replay_deployment``.
    """
    advance("replay", 0, 1)
    return topics.replay_dead_letters(platform, source)


@operation(
    "POST",
    "/sources/{source}/resume",
    Role.DEVELOPER,
    noted="Source",
    python="resume(source, start)",
)
def resume_topic(
    platform: Platform,
    source: AppliedSource,
    start: Annotated[
        str,
        doc(
            "Where to resume if offsets were reset or the topic is new: `earliest`, `latest`, "
            "or partitions with offsets, as in `0:120,1:95`."
        ),
        Option("--from", "POSITION"),
    ] = "",
) -> ResumedTopic:
    """Resumes consuming a source's Kafka topic after the stream has stopped."""
    return topics.resume_partitions(platform, source, start)
