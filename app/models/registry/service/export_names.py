"""Warns when an export is named like a file of another library."""

from __future__ import annotations

from pathlib import Path

from tondo.features.findings import Finding

_OTHER_SUFFIXES = frozenset(
    {".bin", ".bst", ".cbm", ".ckpt", ".gguf", ".h5", ".joblib", ".json", ".keras", ".lgb"}
    | {".mlmodel", ".onnx", ".ort", ".pb", ".pickle", ".pkl", ".pmml", ".pt", ".pth"}
    | {".safetensors", ".skops", ".tflite", ".txt", ".ubj", ".xgb"}
)


def suffix_warnings(out: Path) -> list[Finding]:
    """Returns a warning for a name such as m.onnx. Releases accept any name, so it is no error."""
    if out.suffix.lower() not in _OTHER_SUFFIXES:
        return []
    return [
        Finding(
            "suspicious-value",
            f"{out.name} is a ZIP archive in Tondo's own format, not a {out.suffix} file",
            f"Name it {out.with_suffix('.tondo').name}. For the model in its own library's form, "
            "call fitted_model() on the result of store.train() in Python.",
            subject=out.name,
        )
    ]
