"""The platform's side of ``tondo serve --follow``."""
