"""Lists the places where an installation keeps secrets or rows, and makes them private."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path

from tondo.app.errors import BadInput
from tondo.app.installation.home import Home
from tondo.app.installation.settings import Settings
from tondo.features.system.files import close_cache
from tondo.features.system.privacy import make_private, protect_secret_file
from tondo.features.system.ray_token import token_file

_SECRET_SUFFIXES = ("password_file", "key_file", "secret_file", "receivers_file")
"""The endings of the settings that name a secret. The URLs of alert receivers contain tokens."""


def protect_installation(settings: Settings) -> None:
    """Makes private what it can. Raises BadInput only if other users keep access to the home.

    A secret that stays readable must not keep anyone from stopping or examining the platform.
    """
    Home(settings.home).protect()
    with suppress(BadInput):  # raised again by whatever writes there
        close_cache()
    for _ in exposed_secrets(settings):
        pass


def require_private_files(settings: Settings) -> None:
    """Makes everything private before a server starts, or raises BadInput."""
    Home(settings.home).protect()
    for error in exposed_secrets(settings):
        raise error


def exposed_secrets(settings: Settings) -> Iterator[BadInput]:
    """Makes each file with a secret private, and yields an error for each that stays open."""
    steps: list[tuple[Callable[[Path], None], Path]]
    steps = [(protect_secret_file, file) for file in _secret_files(settings)]
    home = Home(settings.home)
    own_files = (home.operator_key, home.signing_key, token_file())
    steps += [(make_private, file) for file in own_files if file]
    for protect, file in steps:
        try:
            protect(file)
        except BadInput as error:
            yield error


def _secret_files(settings: Settings) -> Iterator[Path]:
    for group in settings.model_dump(exclude={"home"}).values():
        for name, value in group.items():
            if value and name.endswith(_SECRET_SUFFIXES):
                yield Path(value)
