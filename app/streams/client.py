"""The Python API for streams."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tondo.app.client.calls import OperationClient
from tondo.app.client.display import as_result
from tondo.app.client.lazy_operations import lazy_operations

if TYPE_CHECKING:
    from tondo.app.streams import operations
    from tondo.app.streams.results import ReplayedTopic, ResumedTopic
else:
    operations = lazy_operations("tondo.app.streams.operations")


class StreamMethods(OperationClient):
    """Stream methods shared by ``Store`` and ``Remote``."""

    def replay(self, source: str) -> ReplayedTopic:
        """Reprocesses a topic's dead letters, and ingests any that are now valid.

        To replay logged requests, as ``tondo replay`` does, use ``replay_deployment``.

        Args:
            source: The name of a source that reads a Kafka topic.
        """
        return as_result(
            self._run_long_operation(operations.replay_topic, f"replay {source}", source=source)
        )

    def resume(self, source: str, start: str = "") -> ResumedTopic:
        """Resumes reading a stopped Kafka topic.

        Args:
            source: The name of the source that reads the topic.
            start: Where to resume if the stored offsets are no longer valid: ``earliest``,
                ``latest``, or partition offsets such as ``0:120,1:95``.
        """
        return as_result(self._run_operation(operations.resume_topic, source=source, start=start))
