"""Reports old homes left by ``tondo restore`` and ``tondo transfer``, which erasure skips."""

from __future__ import annotations

import glob
import shlex

from tondo.app.erasure.service.proof import key_hash, latest_proof
from tondo.app.installation.home import Home
from tondo.features.definitions.subject import Subject


def former_homes(home: Home, subject: Subject) -> tuple[list[str], list[str]]:
    """Returns two message lists: old homes that may contain the entity, and already erased ones."""
    root, leftovers, erased = home.root.absolute(), list[str](), list[str]()
    name = glob.escape(root.name)
    for folder in sorted(root.parent.glob(f"{name}.before-*/")):
        proofs, proof = Home(folder).erasures, None
        if (proofs / "salt").exists():
            proof = latest_proof(proofs, key_hash(proofs, subject))
        if proof is not None and proof["state"] == "done":
            erased.append(f"{folder}, a former home: any data written after {proof['at']}")
        else:
            leftovers.append(
                f"{folder} is the home from before a restore, and may contain the entity's data: "
                f"remove it, or run this command with TONDO_HOME={shlex.quote(str(folder))}; "
                "then erase again"
            )
    for folder in sorted([*root.glob("before-*/"), *root.parent.glob(f".{name}.restoring/")]):
        leftovers.append(
            f"{folder} was left by a transfer or restore, and may contain the entity's data: "
            "remove it, then erase again"
        )
    return leftovers, erased
