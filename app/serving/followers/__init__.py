"""The platform's side of ``tondo serve --follow``."""

from typing import TYPE_CHECKING

from tondo.features.system.lazy import lazy_exports

if TYPE_CHECKING:
    from .results import FollowedView, FollowerState, LogReceipt
    from .service.messages import NAME_PATTERN
    from .service.signatures import (
        NONCE_HEADER,
        SIGNATURE_HEADER,
        CheckSigner,
        request_digest,
        verify_body,
        verify_frames,
    )
else:
    __getattr__, __dir__ = lazy_exports(__name__)
