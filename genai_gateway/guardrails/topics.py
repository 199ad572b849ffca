"""Classifies text by topic, using all-MiniLM-L6-v2 similarity to example sentences.

Embeddings separate topics like medicine and law well. They cannot separate a question from its
opposite (docs/reference/gateway.md), but that is not needed here.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

DEFAULT_THRESHOLD = 0.35
_CHUNK_CHARS = 800
"""The chunk size in characters. The model reads only 256 tokens at a time."""


class TopicClassifier:
    """A nearest-neighbor topic classifier with a minimum cosine similarity."""

    def __init__(
        self, topics: Mapping[str, tuple[str, ...]], threshold: float, minilm_folder: str = ""
    ) -> None:
        from tondo.genai_gateway.embedder import open_minilm

        self._model = open_minilm(minilm_folder)
        self._threshold = threshold
        self._examples = [
            (topic, self._model.embed(self._model.tokenize(example)))
            for topic, examples in topics.items()
            for example in examples
        ]

    def __call__(self, text: str) -> str:
        """Returns the closest topic, or an empty string if none reaches the threshold."""
        best_similarity, best_topic = self._threshold, ""
        for chunk in _split_into_chunks(text):
            vector = self._model.embed(self._model.tokenize(chunk))
            for topic, example in self._examples:
                similarity = float(vector @ example)
                if similarity >= best_similarity:
                    best_similarity, best_topic = similarity, topic
        return best_topic


def _split_into_chunks(text: str) -> Iterator[str]:
    """Splits text into overlapping chunks, so that long input is scanned in full."""
    for start in range(0, max(len(text) - _CHUNK_CHARS // 4, 1), _CHUNK_CHARS * 3 // 4):
        yield text[start : start + _CHUNK_CHARS]
