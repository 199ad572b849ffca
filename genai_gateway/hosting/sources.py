"""Finds, downloads and verifies a model's files. It never fetches code or pickles."""

from __future__ import annotations

import hashlib
import inspect
import re
from collections.abc import Callable, Collection
from dataclasses import astuple, dataclass
from pathlib import Path
from typing import Any

import orjson

from tondo.genai_gateway.hosting.cache import cache_path, file_sha256, remembered
from tondo.genai_gateway.hosting.spec import HostingError, ProgressCallback
from tondo.genai_gateway.prompts.files import write_atomically

HUB_NAME_PATTERN = re.compile(
    r"(?P<repository>\w[\w.-]*/\w[\w.-]*)(:(?P<choice>[\w./-]+))?(@(?P<revision>\w[\w./-]*))?"
)
_COMMIT_PATTERN = re.compile(r"[0-9a-f]{40}")
_PART_PATTERN = re.compile(r"-\d{5}-of-\d{5}(?=\.gguf$)")
_WEIGHTS_PATTERN = re.compile(r"model(-\d+-of-\d+)?\.safetensors")
_INDEX_FILE = "model.safetensors.index.json"
_OTHER_FILES = frozenset(
    {
        *("config.json", "generation_config.json", _INDEX_FILE),
        *("tokenizer.json", "tokenizer_config.json", "tokenizer.model", "chat_template.jinja"),
        *("special_tokens_map.json", "vocab.json", "merges.txt"),
    }
)
_TIMEOUT_S = 30.0
_ACCESS_HINT = "Check the name. For a gated model, run `hf auth login` on every node."


@dataclass(frozen=True, slots=True)
class ModelFile:
    """One of a model's files. ``sha256`` is what the hub states, and is empty for others."""

    name: str
    size: int
    sha256: str = ""

    @property
    def has_weights(self) -> bool:
        """Whether it is a file of weights, rather than of settings or the vocabulary."""
        return self.name.endswith((".safetensors", ".gguf"))


@dataclass(frozen=True, slots=True)
class ModelSource:
    """A model's files in a local folder, or in one commit of a repository on Hugging Face."""

    location: str
    commit: str
    files: tuple[ModelFile, ...]

    @property
    def is_gguf(self) -> bool:
        """Whether the model is in llama.cpp's own format."""
        return self.files[0].name.endswith(".gguf")

    @property
    def weight_bytes(self) -> int:
        """The size of the files of weights."""
        return sum(file.size for file in self.files if file.has_weights)

    def fetch(self, report: ProgressCallback, *, with_weights: bool = True) -> Path:
        """Returns the folder with the files, which it downloads and verifies if necessary."""
        if not self.commit:
            return Path(self.location)
        files = [file for file in self.files if with_weights or not file.has_weights]
        paths = [self._download(file, report) for file in files]
        return paths[0].parents[files[0].name.count("/")]

    def digest(self, report: ProgressCallback) -> str:
        """Identifies the weights, settings, tokenizer and chat template, wherever they are."""
        digests = [
            file.sha256 or file_sha256(self.fetch(report) / file.name, report)
            for file in self.files
            if file.name != "generation_config.json"
        ]
        return hashlib.sha256(" ".join(digests).encode()).hexdigest()

    def _download(self, file: ModelFile, report: ProgressCallback) -> Path:
        path = _cached_download(self.location, self.commit, file.name)
        if path is None:
            from huggingface_hub import hf_hub_download

            report(step := f"downloading {file.name}", 0, file.size)
            bar = _progress_bar(lambda done: report(step, done, file.size))
            # Older releases of the client cannot report their progress.
            has_progress = "tqdm_class" in inspect.signature(hf_hub_download).parameters
            options = {"tqdm_class": bar} if has_progress else {}
            try:
                download = hf_hub_download(
                    self.location, file.name, revision=self.commit, **options
                )
            except Exception as error:  # the client raises errors from several libraries
                raise HostingError(
                    f"the download of {file.name} from {self.location} failed: {_reason(error)}",
                    "Check the network and the free disk space. Finished files are kept.",
                ) from error
            path = Path(download)
        is_intact = path.stat().st_size == file.size
        if not is_intact or (file.sha256 and file_sha256(path, report) != file.sha256):
            path.resolve().unlink()
            path.unlink(missing_ok=True)
            raise HostingError(
                f"the download of {file.name} from {self.location} was damaged, and was deleted",
                "The next attempt downloads it again.",
            )
        return path


def find_source(model: str, *, accepts_gguf: bool) -> ModelSource:
    """Lists a model's files. Without a network, it lists those of the last time it was asked.

    ``model`` is an absolute path, or ``OWNER/NAME[:FILE][@REVISION]``.
    """
    if (match := HUB_NAME_PATTERN.fullmatch(model)) is None:
        return _local_source(Path(model), accepts_gguf)
    repository, choice, revision = match["repository"], match["choice"] or "", match["revision"]
    if not _COMMIT_PATTERN.fullmatch(revision or ""):
        revision = _latest_commit(repository, revision or "main")
    key = ["files", repository, revision, choice, accepts_gguf]
    files = remembered(key, lambda: _list_hub_files(repository, revision, choice, accepts_gguf))
    return ModelSource(repository, revision, tuple(ModelFile(*file) for file in files))


def pinned_name(model: str, *, accepts_gguf: bool) -> str:
    """Returns a name that always means the same files. A path is returned as it is."""
    if not HUB_NAME_PATTERN.fullmatch(model):
        return model
    return f"{model.partition('@')[0]}@{find_source(model, accepts_gguf=accepts_gguf).commit}"


def read_settings(folder: Path, name: str) -> dict[str, Any]:
    """Parses one of a model's JSON files. Raises HostingError if it is missing or invalid."""
    try:
        return dict(orjson.loads((folder / name).read_bytes()))
    except (OSError, ValueError, TypeError) as error:
        raise HostingError(
            f"the model's {name} cannot be read: {_reason(error)}",
            "Save the model and its tokenizer with save_pretrained().",
        ) from None


def _local_source(path: Path, accepts_gguf: bool) -> ModelSource:
    if not path.exists():
        raise HostingError(f"{path} not found", "A local model must exist on every serving node.")
    folder = path if path.is_dir() else path.parent
    names = [file.name for file in folder.iterdir() if file.is_file()]
    if path.is_file():  # a large model has several parts
        names = [n for n in names if _PART_PATTERN.sub("", n) == _PART_PATTERN.sub("", path.name)]
    chosen = _choose_files(str(path), names, "", accepts_gguf, lambda: folder)
    files = (ModelFile(name, (folder / name).stat().st_size) for name in chosen)
    return ModelSource(str(folder), "", tuple(files))


def _choose_files(
    model: str,
    names: Collection[str],
    choice: str,
    accepts_gguf: bool,
    fetch_index: Callable[[], Path],
) -> list[str]:
    """``fetch_index`` returns the folder with the index, which lists weights with other names."""
    weights = sorted(filter(_WEIGHTS_PATTERN.fullmatch, names))
    if not (weights or choice) and _INDEX_FILE in names:
        weights = _indexed_weights(fetch_index(), names)
    if weights and not choice:
        return [*weights, *sorted(_OTHER_FILES.intersection(names))]
    ggufs = sorted(n for n in names if n.endswith(".gguf") and "mmproj" not in n)
    if not (ggufs and accepts_gguf):
        raise HostingError(
            f"{model} has no weights as safetensors{' or GGUF' if accepts_gguf else ''}",
            "Choose a model in that format. Pickled weights are never loaded.",
        )
    pattern = re.compile(rf"(^|[-./_]){re.escape(choice)}(\.gguf)?$", re.IGNORECASE)
    variants = sorted({_PART_PATTERN.sub("", name) for name in ggufs})
    matches = [name for name in variants if not choice or pattern.search(name)]
    if len(matches) != 1:
        example = f"{model}/{variants[0]}" if model.startswith("/") else f"{model}:{variants[0]}"
        problem = f"has no file for {choice}" if not matches else "has several GGUF files"
        raise HostingError(
            f"{model} {problem}: {', '.join(matches or variants)}", f"Name one, as in {example}"
        )
    return [name for name in ggufs if _PART_PATTERN.sub("", name) == matches[0]]


def _indexed_weights(folder: Path, names: Collection[str]) -> list[str]:
    """Returns the files in the index, or none unless all are safetensors files beside it."""
    weight_map = read_settings(folder, _INDEX_FILE).get("weight_map")
    listed = set(map(str, weight_map.values())) if isinstance(weight_map, dict) else set()
    available = {name for name in names if name.endswith(".safetensors") and "/" not in name}
    return sorted(listed) if listed <= available else []


def _latest_commit(repository: str, revision: str) -> str:
    last_known = cache_path(["commit", repository, revision], ".txt")
    try:
        commit = str(_model_info(repository, revision).sha)
    except HostingError:
        if last_known.exists():
            return last_known.read_text()
        raise
    write_atomically(last_known, commit.encode())
    return commit


def _list_hub_files(repository: str, commit: str, choice: str, accepts_gguf: bool) -> list[Any]:
    from huggingface_hub import get_hf_file_metadata, hf_hub_url

    def describe(name: str) -> ModelFile:
        try:
            url = hf_hub_url(repository, name, revision=commit)
            metadata = get_hf_file_metadata(url, timeout=_TIMEOUT_S)
        except Exception as error:
            raise _hub_error(repository, error) from error
        # The tag of a large file is its SHA-256, and that of a small one is Git's hash.
        sha256 = tag if len(tag := metadata.etag or "") == 64 else ""
        return ModelFile(name, metadata.size or 0, sha256)

    def fetch_index() -> Path:
        return ModelSource(repository, commit, (describe(_INDEX_FILE),)).fetch(lambda *_: None)

    names = [file.rfilename for file in _model_info(repository, commit).siblings or ()]
    chosen = _choose_files(repository, names, choice, accepts_gguf, fetch_index)
    return [astuple(describe(name)) for name in chosen]


def _model_info(repository: str, revision: str) -> Any:
    from huggingface_hub import HfApi

    try:
        return HfApi().model_info(repository, revision=revision, timeout=_TIMEOUT_S)
    except Exception as error:
        raise _hub_error(repository, error) from error


def _hub_error(repository: str, error: Exception) -> HostingError:
    status = getattr(getattr(error, "response", None), "status_code", 0)
    if status in (401, 403, 404):
        return HostingError(
            f"{repository} was not found on Hugging Face, or is not accessible", _ACCESS_HINT
        )
    return HostingError(
        f"Hugging Face did not answer for {repository}: {_reason(error)}",
        "Check the network, or download the model elsewhere and pass its folder.",
    )


def _cached_download(repository: str, commit: str, name: str) -> Path | None:
    """Looks into the hub's cache without its client, which takes long to import."""
    from huggingface_hub import constants

    folder = Path(constants.HF_HUB_CACHE, f"models--{repository.replace('/', '--')}")
    path = folder / "snapshots" / commit / name
    return path if path.is_file() else None


def _progress_bar(report_bytes: Any) -> Any:
    from tqdm import tqdm

    class SilentBar(tqdm):  # type: ignore[misc]
        def __init__(self, *_: Any, initial: int = 0, total: int | None = None, **__: Any) -> None:
            super().__init__(initial=initial, total=total, disable=True)

        def update(self, n: float | None = 1) -> None:
            self.n += n or 0
            report_bytes(int(self.n))

    return SilentBar


def _reason(error: Exception) -> str:
    """Omits the queries of URLs, which may have signatures."""
    first_line = next(iter(str(error).strip().splitlines()), type(error).__name__)
    return re.sub(r"\?\S+", "", first_line)[:300]
