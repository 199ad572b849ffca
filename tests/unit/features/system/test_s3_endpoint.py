"""S3 requests go where AWS's own tools would send them."""

import os
from itertools import product

import botocore.session
import pytest
from botocore.configprovider import ConfiguredEndpointProvider
from deltalake import write_deltalake

from tests.servers.storage import storage_server
from tests.support.features.outside_tables import payments, source
from tondo.features import Delta, Parquet
from tondo.features.offline.external.opening import open_external
from tondo.features.offline.iceberg.catalogs import storage_properties
from tondo.features.system.s3_endpoint import s3_endpoint
from tondo.features.system.storage import open_storage

CONFIG = """
[default]
endpoint_url = http://default
[profile aws]
region = eu-west-1
[profile "two words"]
endpoint_url=http://words/%20
[profile minio]
endpoint_url = http://all
services = own
[services own]
sts =
  endpoint_url = http://sts
s3 =
  # endpoint_url = http://old
  endpoint_url = http://s3
"""


@pytest.fixture
def config(tmp_path, monkeypatch):
    for name in [*os.environ]:
        if name.startswith("AWS_") and name != "AWS_EC2_METADATA_DISABLED":
            monkeypatch.delenv(name)
    monkeypatch.setenv("AWS_CONFIG_FILE", str(tmp_path / "config"))
    monkeypatch.setenv("AWS_SHARED_CREDENTIALS_FILE", str(tmp_path / "none"))
    return tmp_path / "config"


def test_the_endpoint_is_that_of_botocore(config, monkeypatch):
    assert s3_endpoint() == ""
    config.write_text(CONFIG)
    names = "AWS_PROFILE", "AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_S3"
    for values in product(["", "aws", "two words", "minio"], ["", "http://a"], ["", "http://b"]):
        with monkeypatch.context() as patch:
            for name, value in zip(names, values, strict=True):
                if value:
                    patch.setenv(name, value)
            aws = botocore.session.Session()
            provider = ConfiguredEndpointProvider(aws.full_config, aws.get_scoped_config(), "s3")
            assert s3_endpoint() == (provider.provide() or "")


def test_an_invalid_file_is_an_error_only_if_it_has_an_endpoint(config):
    config.write_text("region = eu-west-1")
    assert s3_endpoint() == ""
    config.write_text("endpoint_url = http://a")
    with pytest.raises(OSError, match="not a valid AWS configuration"):
        s3_endpoint()


@pytest.mark.thorough
def test_every_client_uses_the_endpoint_of_the_profile(config, tmp_path, monkeypatch):
    with storage_server(tmp_path) as server:
        for name, value in server.environment.items():
            if name != "AWS_ENDPOINT_URL":
                monkeypatch.setenv(name, value)
        config.write_text(f"[default]\nendpoint_url = {server.endpoint}")
        assert storage_properties()["s3.endpoint"] == server.endpoint  # before any request
        url = server.bucket("by-profile")
        write_deltalake(tmp_path / "table", payments())
        open_storage(url).upload(tmp_path / "table", "table")
        open_storage(url).upload(next(tmp_path.glob("table/*.parquet")), "files/a.parquet")
        for table in (Delta(f"{url}/table"), Parquet(f"{url}/files")):
            assert open_external(source(table)).schema().names == payments().column_names
