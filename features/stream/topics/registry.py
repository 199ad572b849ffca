"""Fetches schemas from a Confluent schema registry, distinguishing "not found" from outages."""

from __future__ import annotations

from collections.abc import Mapping
from functools import cached_property
from typing import Any, NamedTuple
from uuid import UUID

from tondo.features.errors import BadInput, Unavailable
from tondo.features.system.extras import module_install_hint

_NOT_FOUND_CODES = (40401, 40402, 40403)
"""The registry's error codes for an unknown subject, version and schema."""


class RegisteredSchema(NamedTuple):
    """An AVRO, JSON or PROTOBUF schema. A Protobuf schema is a base64-encoded descriptor.

    ``references`` has the schema's transitive dependencies by name, in dependency order.
    """

    kind: str
    text: str
    references: Mapping[str, str]


class Registry:
    """A schema registry client. ``credentials`` is an optional (user, password) pair."""

    def __init__(self, url: str, credentials: tuple[str, str] | None, timeout_s: float) -> None:
        # The feed retries, and reports the error in the meantime.
        self._settings = {"url": url, "timeout": timeout_s, "max.retries": 0}
        if credentials:
            self._settings["basic.auth.user.info"] = ":".join(credentials)

    def schema(self, schema_id: int | UUID) -> RegisteredSchema:
        """Fetches a schema. Raises BadInput if not found, and Unavailable for other errors."""
        try:
            return self._fetch_with_references(schema_id)
        except Exception as error:  # the client passes on whatever its HTTP library raises
            if self._is_not_found(error):
                raise BadInput(
                    f"schema {schema_id} or one of its references was not found in the registry",
                    "Check that the producer uses the registry in stream.registry_url.",
                ) from error
            message = f"schema {schema_id} cannot be fetched from the schema registry: {error}"
            raise Unavailable(message, _error_hint(error)) from error

    @cached_property
    def _client(self) -> Any:
        from confluent_kafka.schema_registry import SchemaRegistryClient

        return SchemaRegistryClient(self._settings)

    def _fetch_with_references(self, schema_id: int | UUID) -> RegisteredSchema:
        schema, schema_format = self._request_schema(schema_id, None), None
        if schema.schema_type == "PROTOBUF":
            schema_format = "serialized"
            schema = self._request_schema(schema_id, schema_format)
        if not isinstance(schema.schema_str, str):
            raise ValueError("the registry response contains no schema")
        references: dict[str, str] = {}
        if schema.schema_type != "JSON":
            self._collect_references(schema, schema_format, references)
        return RegisteredSchema(schema.schema_type or "AVRO", schema.schema_str, references)

    def _request_schema(self, schema_id: int | UUID, schema_format: str | None) -> Any:
        self._client.clear_caches()  # they ignore the format
        if isinstance(schema_id, UUID):
            return self._client.get_schema_by_guid(str(schema_id), fmt=schema_format)
        return self._client.get_schema(schema_id, fmt=schema_format)

    def _collect_references(
        self, schema: Any, schema_format: str | None, references: dict[str, str]
    ) -> None:
        for reference in schema.references or ():
            if reference.name not in references:
                version = self._client.get_version(
                    reference.subject, reference.version, deleted=True, fmt=schema_format
                )
                self._collect_references(version.schema, schema_format, references)
                references[reference.name] = version.schema.schema_str

    def _is_not_found(self, error: Exception) -> bool:
        code = getattr(error, "error_code", None)
        if code != 404:
            return code in _NOT_FOUND_CODES
        # An unknown route: either the URL is wrong, or the registry is too old to have GUIDs.
        try:
            return "AVRO" in self._client.get_schema_types()
        except Exception:
            return False


def _error_hint(error: Exception) -> str:
    if isinstance(error, ImportError):
        return module_install_hint("confluent_kafka")
    if getattr(error, "http_status_code", None) in (401, 403):
        return "Check stream.registry_user and stream.registry_password_file."
    return "Check stream.registry_url and make sure that the registry is running."
