"""Local and remote callers use the same operations, but only local ones can name files."""

import tondo
from tondo.app.installation.compose import open_platform
from tondo.app.operations.declaring import local_identity
from tondo.app.projects.apply import operations


def test_a_local_file_is_stored_as_it_was_loaded(tmp_path):
    file = tmp_path / "shop.yaml"
    file.write_text("{apiVersion: tondo/v1, kind: Project, metadata: {name: shop}, spec: {}}")
    tondo.open().apply(file)
    metadata = tondo.open().resource("Project", "shop")["metadata"]
    assert (metadata["origin"], metadata["project"]) == (str(file), "")


def test_a_document_cannot_name_a_file(tmp_path):
    metadata = {"name": "shop", "origin": str(tmp_path)}
    document = {"apiVersion": "tondo/v1", "kind": "Project", "metadata": metadata, "spec": {}}
    operations.apply.call(open_platform(), local_identity(), wanted={"resources": [document]})
    assert tondo.open().resource("Project", "shop")["metadata"]["origin"] == ""
