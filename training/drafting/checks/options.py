"""Rejects a ``--link``, ``--key`` or ``--keep`` that would have no effect on the project."""

from __future__ import annotations

from tondo.features.errors import BadInput
from tondo.training.drafting.draft import Draft
from tondo.training.drafting.link.links import Link, Links
from tondo.training.drafting.link.paths import JoinPaths
from tondo.training.drafting.options.arguments import InitOptions
from tondo.training.drafting.options.column_names import option_name
from tondo.training.drafting.steps.marked_rows import is_mark_name


def require_options_used(draft: Draft, paths: JoinPaths, options: InitOptions) -> None:
    """Raises BadInput unless each link, key and kept column is part of the project."""
    _require_links_used(draft, paths, options)
    key = set(paths.links.whole_key(options.main, options.key))
    has_view = any(set(view.join.columns) == key for view in draft.features.views)
    if key and set(options.key) != set(draft.split.by) and not has_view:
        raise BadInput(
            f"--key {','.join(options.key)} would have no effect, because the key is unique in "
            "every row",
            "Pass an entity key that several rows share, or remove --key.",
        )
    read = {column.origin for column in draft.feature_columns()}
    for table, name in sorted(options.keep):
        label = option_name((table, name), options.main)
        if table in draft.unused:
            hint = f"{table} is not used, because {draft.unused[table]}. Otherwise, remove"
        elif not name or (table, name) in read or (is_mark_name(name) and table != options.main):
            continue
        elif label in draft.left_out:
            hint = f"{label} is left out, because {draft.left_out[label]}. Otherwise, remove"
        else:
            hint = "Keys and event times are not features. Remove"
        raise BadInput(f"--keep {label} would have no effect", f"{hint} this option.")


def _require_links_used(draft: Draft, paths: JoinPaths, options: InitOptions) -> None:
    followed = paths.followed(draft.unused)
    for source, target in options.links:
        # Two columns are also connected if both are joined with a third.
        if target in Links([Link(*pair) for pair in followed]).equivalent_keys(source):
            continue
        tables = [target[0], source[0]]
        reasons = [
            f"{n} is not used, because {draft.unused[n]}." for n in tables if n in draft.unused
        ]
        joins = [f"{b[0]} is joined by {Link(a, b)}." for a, b in followed if b[0] in tables]
        hint = "Remove this option, or remove another link with --link TABLE.COLUMN=none."
        raise BadInput(
            f"--link {Link(source, target)} would have no effect",
            " ".join([*reasons, "Otherwise, remove this option."] if reasons else [*joins, hint]),
        )
