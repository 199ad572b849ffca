"""Signs the platform's responses to followers.

Each signature covers the request, with a nonce that the follower chose. So neither an old response
nor one to an altered request is accepted.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path

import msgpack

from tondo.app.access.signing import Signature, sign
from tondo.app.errors import DamagedData, TondoError, Unavailable
from tondo.features.online.copying.changes import Frame

NONCE_HEADER, SIGNATURE_HEADER = "tondo-nonce", "tondo-signature"
CheckSigner = Callable[[str], None]
"""Raises unless a public key is trusted."""
_PREFIX = b"tondo response to a follower\n"
_SIGNATURE_FRAME, _ERROR_FRAME = "signature", "error"
_MAX_FRAME_BYTES = 1 << 30


def request_digest(nonce: str, path: str, body: bytes) -> bytes:
    """Identifies a request. A proxy may change the path before ``/following/``."""
    parts = [nonce, path.rpartition("/following/")[2], body]
    return hashlib.sha256(msgpack.packb(parts)).digest()


def sign_body(key_file: Path, request: bytes, body: bytes) -> str:
    """Returns the value of the signature header."""
    signature = sign(key_file, _PREFIX + request + body)
    return f"{signature.key} {signature.value}"


def verify_body(header: str, request: bytes, body: bytes, check_signer: CheckSigner) -> None:
    """Raises DamagedData unless the header is a valid signature for this request and body."""
    key, _, value = header.partition(" ")
    content = _PREFIX + request + body
    if not Signature(key, value).is_valid_for(content):
        raise _altered_error()
    check_signer(key)


def sign_frames(key_file: Path, request: bytes, frames: Iterable[Frame]) -> Iterator[bytes]:
    """Encodes frames, followed by their signature or by the error that ended them."""
    digest = hashlib.sha256()
    try:
        for frame in frames:
            digest.update(packed := msgpack.packb(frame))
            yield msgpack.packb(packed)
        yield msgpack.packb([_SIGNATURE_FRAME, sign_body(key_file, request, digest.digest())])
    except TondoError as error:
        yield msgpack.packb([_ERROR_FRAME, error.what, error.hint])


def verify_frames(
    chunks: Iterable[bytes], request: bytes, check_signer: CheckSigner
) -> Iterator[Frame]:
    """Decodes frames. None of them may take effect unless the iteration ends without an error."""
    digest, stream = hashlib.sha256(), msgpack.Unpacker(max_buffer_size=_MAX_FRAME_BYTES)
    for chunk in chunks:
        try:
            stream.feed(chunk)
            for item in stream:
                if isinstance(item, bytes):
                    digest.update(item)
                    yield msgpack.unpackb(item)
                elif item[0] == _ERROR_FRAME:
                    raise Unavailable(str(item[1]), str(item[2]))
                else:
                    verify_body(str(item[1]), request, digest.digest(), check_signer)
                    return
        except ValueError, TypeError, LookupError, msgpack.UnpackException:
            raise _altered_error() from None
    raise Unavailable("the download of features was interrupted")


def _altered_error() -> DamagedData:
    return DamagedData(
        "the response was not signed by a platform, or was altered on the way",
        "Check the URL, and any proxy between the follower and the platform.",
    )
