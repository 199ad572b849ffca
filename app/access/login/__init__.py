"""Signs command-line users in through the platform's identity provider."""

from tondo.app.access.login.sessions import address, bearer, sign_in, sign_out, signed_in

__all__ = ["address", "bearer", "sign_in", "sign_out", "signed_in"]
