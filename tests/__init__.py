"""Tests of every kind, and what they share."""

import os

# The HTTP library of Hugging Face's client fails with timeouts above 24 days, as mirrors set them.
if int(os.environ.get("HF_HUB_ETAG_TIMEOUT", 0)) > 86_400:
    os.environ["HF_HUB_ETAG_TIMEOUT"] = "86400"
