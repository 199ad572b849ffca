"""The ONNX operators through which a row's values can decide how much work it causes.

This module does not import the library onnx, which an installation for ``tondo serve`` may lack.
"""

from __future__ import annotations

UNBOUNDED = frozenset({
    "Compress", "ImageDecoder", "Loop", "NonMaxSuppression", "NonZero", "RegexFullMatch",
    "SequenceMap", "StringConcat", "StringNormalizer", "StringSplit", "Unique",
})  # fmt: skip
"""Operators whose repetitions or results have no size that is known in advance."""
_REARRANGING = (
    *("Reshape", "Slice", "Split", "Squeeze", "Unsqueeze", "ReduceL1", "ReduceL2", "ReduceLogSum"),
    *("ReduceLogSumExp", "ReduceMax", "ReduceMean", "ReduceMin", "ReduceProd", "ReduceSum"),
    "ReduceSumSquare",
)
"""Operators that take a shape or axes, but return no more values than they receive."""
FIRST_SIZE_INPUT = {
    **dict.fromkeys(("BlackmanWindow", "HammingWindow", "HannWindow", "MelWeightMatrix"), 0),
    **dict.fromkeys(("ConstantOfShape", "If", "Range"), 0),
    **dict.fromkeys(("AffineGrid", "CenterCropPad", "Col2Im", "DFT", "Expand", "MaxRoiPool"), 1),
    **dict.fromkeys(("OneHot", "Pad", "Resize", "RoiAlign", "STFT", "Tile", "TopK"), 1),
    **dict.fromkeys(("SequenceAt", "SequenceErase", "SplitToSequence", "Unpack", "Upsample"), 1),
    **dict.fromkeys(("MaxUnpool", "SequenceInsert"), 2),
    **dict.fromkeys(_REARRANGING, 1),
}
"""The input of an operator from which on values determine shapes or branches."""
_OPERATOR_FIELD = b"\x22"
"""The protobuf tag of a node's operator, which its length and name follow."""


def may_grow(content: bytes) -> bool:
    """Whether a serialized model names an operator that can enlarge a tensor or repeat work."""
    operators = UNBOUNDED | FIRST_SIZE_INPUT.keys() - {*_REARRANGING}
    return any(
        _OPERATOR_FIELD + bytes([len(name)]) + name.encode() in content for name in operators
    )
