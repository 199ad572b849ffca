"""The Python API for streams."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tondo.app.client.display import as_result
from tondo.app.client.lazy_operations import lazy_operations
from tondo.app.client.objects import ObjectClient

if TYPE_CHECKING:
    from tondo.app.streams import operations
    from tondo.app.streams.results import ReplayedTopic, ResumedTopic
    from tondo.features.definitions.sources import Source
else:
    operations = lazy_operations("tondo.app.streams.operations")


class StreamMethods(ObjectClient):
    """Stream methods shared by ``Store`` and ``Remote``."""

    def replay(self, source: str | Source) -> ReplayedTopic:
        """Reprocesses a topic's dead letters, and ingests any that are now valid.

        To replay logged requests, as ``tondo replay`` does, use ``replay_deployment``.

        Args:
            source: A source that reads a Kafka topic, or its name.
        """
        source = self._applied_name(source)
        return as_result(
            self._run_long_operation(operations.replay_topic, f"replay {source}", source=source)
        )

    def resume(self, source: str | Source, start: str = "") -> ResumedTopic:
        """Resumes reading a stopped Kafka topic.

        Args:
            source: The source that reads the topic, or its name.
            start: Where to resume if the stored offsets are no longer valid: ``earliest``,
                ``latest``, or partition offsets such as ``0:120,1:95``.
        """
        source = self._applied_name(source)
        return as_result(self._run_operation(operations.resume_topic, source=source, start=start))
