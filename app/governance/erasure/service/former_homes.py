"""Reports old homes left by ``tondo restore`` and ``tondo transfer``, which erasure skips."""

from __future__ import annotations

import glob
import shlex

from tondo.app.governance.erasure.service.proof import key_hash, latest_proof
from tondo.app.installation.home import Home
from tondo.features.definitions.subject import Subject


def check_former_homes(home: Home, subject: Subject) -> tuple[list[str], list[str]]:
    """Checks former home directories for the entity.

    Returns two lists of messages: one for homes that may still contain the entity's data, and one
    for homes from which it was already erased.
    """
    root, leftovers, erased_copies = home.root.absolute(), list[str](), list[str]()
    name = glob.escape(root.name)
    for folder in sorted(root.parent.glob(f"{name}.before-*/")):
        proofs_dir, proof = Home(folder).erasures, None
        if (proofs_dir / "salt").exists():
            proof = latest_proof(proofs_dir, key_hash(proofs_dir, subject))
        if proof is not None and proof["state"] == "done":
            erased_copies.append(f"any data written to former home {folder} after {proof['at']}")
        else:
            leftovers.append(
                f"{folder} was replaced by a restore but may still contain the entity's data: "
                f"remove it, or run this command with TONDO_HOME={shlex.quote(str(folder))}; "
                "then erase again"
            )
    for folder in sorted([*root.glob("before-*/"), *root.parent.glob(f".{name}.restoring/")]):
        leftovers.append(
            f"{folder} is left over from a transfer or restore and may contain the entity's data: "
            "remove it, then erase again"
        )
    return leftovers, erased_copies
