"""API response types for the code in definitions."""

from typing import TypedDict


class MissingBundles(TypedDict):
    """The digests of the bundles to upload, and whether the caller may upload code.

    ``lost`` has those of them that were once applied.
    """

    digests: list[str]
    lost: list[str]
    mayUpload: bool


class MissingBundleFiles(TypedDict):
    """The checksums of the data files to upload. If there are none, the bundle was accepted."""

    checksums: list[str]


class StoredCode(TypedDict):
    """A function's ``source`` text and the sizes of its ``files`` in bytes, by path; or a query."""

    name: str
    digest: str
    requirements: list[str]
    files: dict[str, int]
    source: dict[str, str]
