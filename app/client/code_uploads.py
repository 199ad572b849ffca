"""Uploads the code bundles that a request's definitions need."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from tondo.app.client.connection import Connection
from tondo.app.errors import Conflict, NotFound
from tondo.app.projects.user_code import bundle_digests, find_code
from tondo.app.terminal.progress import progress
from tondo.features.user_code.locations import captured_bundle

if TYPE_CHECKING:
    from tondo.app.catalog.results import ChangeSet
    from tondo.features.user_code.bundles import Bundle
    from tondo.features.user_code.listings import FileOpener

_DEFINITION_FIELDS = ("resources", "definitions", "drafts")
_CHUNK_BYTES = 8 << 20
_CODE_TIMEOUT_S = 1_800.0
"""The platform may copy large files, install requirements and try functions before it responds."""


def upload_code(connection: Connection, body: Any) -> Connection:
    """Uploads the bundles in a request body that were captured here, if the platform lacks them.

    Returns the connection to send the request with, which waits longer if the request has code.
    """
    fields = [body.get(name) for name in _DEFINITION_FIELDS] if isinstance(body, Mapping) else []
    # A plan does not need the code of models, but it restores what the platform has lost.
    models = _model_digests(body.get("resources") or ()) if fields else {}
    return _upload_missing(connection, bundle_digests(find_code(fields)), models.values())


def upload_model_code(connection: Connection, documents: Iterable[Any], planned: ChangeSet) -> None:
    """Uploads the bundles of the models that a plan changes, if the platform lacks them."""
    changes = (each for each in planned["changes"] if each["kind"] == "ModelFamily")
    names = {each["name"] for each in changes if each["action"] != "unchanged"}
    names |= {name.partition(".")[2] for name in names}  # a stored name may have a project's prefix
    digests = _model_digests(documents)
    _upload_missing(connection, {digests[name] for name in names & digests.keys()})


def _model_digests(documents: Iterable[Any]) -> dict[str, str]:
    families = (d for d in documents if isinstance(d, Mapping) and d["kind"] == "ModelFamily")
    codes = {each["metadata"]["name"]: each["spec"].get("code") for each in families}
    return {name: code["digest"] for name, code in codes.items() if code}


def _upload_missing(
    connection: Connection, digests: Collection[str], only_if_lost: Iterable[str] = ()
) -> Connection:
    bundles = {
        d: bundle for d in sorted({*digests, *only_if_lost}) if (bundle := captured_bundle(d))
    }
    if not bundles:
        return connection
    connection = replace(connection, timeout_s=_CODE_TIMEOUT_S)
    try:
        response = connection.ask("POST", "/code/missing", {"digests": list(bundles)})
    except NotFound:
        raise Conflict(
            f"{connection.url} runs a release of Tondo that does not support code in definitions",
            "Ask an operator to upgrade it.",
        ) from None
    # Without the permission, the request itself is refused, with the name of the function.
    for digest in response["digests"] if response["mayUpload"] else ():
        if digest in digests or digest in response.get("lost", ()):
            _upload_bundle(connection, bundles[digest])
    return connection


def _upload_bundle(connection: Connection, bundle: Bundle) -> None:
    from tondo.features.user_code.listings import open_captured

    listing, open_file = open_captured(bundle)
    request = {"digest": listing.digest, "listing": listing.data()}
    if checksums := connection.ask("POST", "/code", request)["checksums"]:
        total_bytes = sum(listing.sizes[checksum] for checksum in checksums)
        file_id = connection.send_chunks("code", _read_chunks(open_file, checksums, total_bytes))
        connection.ask("POST", "/code", {**request, "file": file_id, "checksums": checksums})


def _read_chunks(open_file: FileOpener, checksums: Iterable[str], total: int) -> Iterator[bytes]:
    """Concatenates files, so that thousands of small ones take few requests."""
    buffer, sent_bytes = bytearray(), 0
    with progress("upload code") as on_progress:
        for checksum in checksums:
            with open_file(checksum) as file:
                while data := file.read(_CHUNK_BYTES - len(buffer)):
                    buffer += data
                    if len(buffer) == _CHUNK_BYTES:
                        yield bytes(buffer)
                        sent_bytes += len(buffer)
                        on_progress("MB", sent_bytes // 10**6, total // 10**6)
                        buffer.clear()
    yield bytes(buffer)
