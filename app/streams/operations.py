"""Operations on streams that consume a Kafka topic."""

from __future__ import annotations

from tondo.app.access.roles import Role
from tondo.app.installation.compose import Platform
from tondo.app.operations.declaring import operation
from tondo.app.streams.results import ReplayedTopic, ResumedTopic
from tondo.app.streams.service import topics
from tondo.features.system.progress import ProgressCallback


@operation("POST", "/sources/{source}/replay", Role.DEVELOPER, noted="Source")
def replay_topic(platform: Platform, source: str, advance: ProgressCallback) -> ReplayedTopic:
    """Reprocesses a topic's dead letters, and ingests any that are now valid."""
    advance("replay", 0, 1)
    return topics.replay_dead_letters(platform, source)


@operation("POST", "/sources/{source}/resume", Role.DEVELOPER, noted="Source")
def resume_topic(platform: Platform, source: str, start: str = "") -> ResumedTopic:
    """Resumes consuming a source's Kafka topic after the stream has stopped."""
    return topics.resume_partitions(platform, source, start)
