"""The ways in which a string column can reach a network, other than as a category."""

from __future__ import annotations

from dataclasses import dataclass

from tondo.features.errors import DefinitionError
from tondo.training.definition.argument_types import check_fields

MAX_ENCODED_VALUES = 1 << 18
"""The most numbers that one value may become. A color image of 295 × 295 pixels fits."""


@dataclass(frozen=True, slots=True)
class Tokens:
    """Passes a text to a network as the token ids of a pretrained model.

    Args:
        pretrained: The name on Hugging Face, or the folder, of a model with a ``tokenizer.json``.
        length: The number of tokens. A longer text is cut.
    """

    pretrained: str
    length: int = 64

    def __post_init__(self) -> None:
        check_fields(self)
        _check_size(self, self.length)


@dataclass(frozen=True, slots=True)
class Bytes:
    """Passes a base64 string to a network as its bytes.

    Args:
        length: The number of bytes. A longer value is cut.
    """

    length: int

    def __post_init__(self) -> None:
        check_fields(self)
        _check_size(self, self.length)

    @property
    def shape(self) -> tuple[int, ...]:
        """The shape of one row's tensor."""
        return (self.length,)


@dataclass(frozen=True, slots=True)
class Image:
    """Passes a PNG, JPEG or WebP file, as a base64 string, to a network as its pixels.

    Args:
        height: The height in pixels to which every image is resized.
        width: The same for the width.
        channels: 3 for color, or 1 for gray.
    """

    height: int
    width: int
    channels: int = 3

    def __post_init__(self) -> None:
        check_fields(self)
        if self.channels not in (1, 3):
            raise DefinitionError(
                f"an Image cannot have {self.channels} channels", "Pass 3 for color, or 1 for gray."
            )
        _check_size(self, max(self.height, 0) * self.width * self.channels)

    @property
    def shape(self) -> tuple[int, ...]:
        """The shape of one row's tensor."""
        return (self.channels, self.height, self.width)


Encoding = Tokens | Bytes | Image


def _check_size(encoding: Encoding, size: int) -> None:
    if not 0 < size <= MAX_ENCODED_VALUES:
        raise DefinitionError(
            f"{encoding} has {size:,} values per row",
            f"Choose a size from 1 to {MAX_ENCODED_VALUES:,} values.",
        )
