"""Decodes base64 strings into the bytes or the pixels that a network reads."""

from __future__ import annotations

import base64
from io import BytesIO

import numpy as np

from tondo.training.package.reasons import summarize_error

MAX_IMAGE_PIXELS = 50_000_000
"""The largest image that is decoded, since a small file can expand to gigabytes."""
_IMAGE_FORMATS = ("PNG", "JPEG", "WEBP")


def decode_binary(text: str, shape: tuple[int, ...]) -> list[int]:
    """Returns up to ``shape[0]`` bytes, or the pixels in the shape (channels, height, width).

    Raises ValueError with a phrase that says what the text is instead.
    """
    try:
        content = base64.b64decode("".join(text.split()), validate=True)
    except ValueError:
        raise ValueError("is not base64") from None
    return list(content[: shape[0]]) if len(shape) == 1 else _read_pixels(content, *shape)


def _read_pixels(content: bytes, channels: int, height: int, width: int) -> list[int]:
    from PIL import Image, ImageOps, UnidentifiedImageError

    try:
        with Image.open(BytesIO(content), formats=_IMAGE_FORMATS) as image:
            if image.width * image.height > MAX_IMAGE_PIXELS:
                raise ValueError(f"it has over {MAX_IMAGE_PIXELS:,} pixels")
            upright = ImageOps.exif_transpose(image)
            if upright.mode.startswith("I"):  # 16-bit gray, which convert() would clip
                upright = upright.point(lambda value: value / 257)
            converted = upright.convert("RGB" if channels == 3 else "L")
            resized = converted.resize((width, height), Image.Resampling.BILINEAR)
    except UnidentifiedImageError:
        raise ValueError("is not a PNG, JPEG or WebP image") from None
    except Exception as error:  # the decoders have no common error class
        raise ValueError(f"is an image that cannot be read: {summarize_error(error)}") from None
    pixels: list[int] = np.atleast_3d(np.asarray(resized)).transpose(2, 0, 1).ravel().tolist()
    return pixels
