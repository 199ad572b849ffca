"""Locates pretrained model files in a local folder or on Hugging Face."""

from __future__ import annotations

from pathlib import Path

from tondo.features.errors import BadInput
from tondo.features.system.extras import install_hint
from tondo.training.package.reasons import summarize_error


def pretrained_file(name: str, file: str) -> Path:
    """Returns the path of a pretrained model's file. Raises BadInput if it is unavailable.

    ``name`` is a local folder, or a Hugging Face model with an optional ``@revision``. Downloads
    are stored in the Hugging Face cache.
    """
    folder = Path(name).expanduser()
    if folder.is_dir():
        if (folder / file).is_file():
            return folder / file
        raise BadInput(
            f"pretrained model {name} has no {file} file",
            "Save the model with save_pretrained() from transformers.",
        )
    repository, _, revision = name.partition("@")
    try:
        from huggingface_hub import hf_hub_download

        return Path(hf_hub_download(repository, file, revision=revision or None))
    except Exception as error:  # the client raises errors from several libraries
        raise BadInput(
            f"cannot load {file} from pretrained model {name!r}: {summarize_error(error)}",
            install_hint(error) or "Use the name of a model on Hugging Face, or a local folder.",
        ) from error
