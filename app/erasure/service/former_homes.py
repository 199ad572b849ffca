"""Names the copies that ``tondo restore`` and ``tondo transfer`` leave, which are not cleaned."""

from __future__ import annotations

import glob
import shlex

from tondo.app.erasure.service.proof import key_hash, proof_of
from tondo.app.installation.home import Home
from tondo.features.definitions.subject import Subject


def former_homes(home: Home, subject: Subject) -> tuple[list[str], list[str]]:
    """Messages about the copies that may have the entity, and about those where it was erased."""
    root, left, erased = home.root.absolute(), list[str](), list[str]()
    name = glob.escape(root.name)
    for folder in sorted(root.parent.glob(f"{name}.before-*/")):
        proofs, proof = Home(folder).erasures, None
        if (proofs / "salt").exists():
            proof = proof_of(proofs, key_hash(proofs, subject))
        if proof is not None and proof["state"] == "done":
            erased.append(f"{folder}, a former home: what it received after {proof['at']}")
        else:
            left.append(
                f"{folder} is the home from before a restore, and may have the entity's data: "
                f"remove it, or run this command with TONDO_HOME={shlex.quote(str(folder))}; "
                "then erase again"
            )
    for folder in sorted([*root.glob("before-*/"), *root.parent.glob(f".{name}.restoring/")]):
        left.append(
            f"{folder} was left by a transfer or restore, and may have the entity's data: "
            "remove it, then erase again"
        )
    return left, erased
