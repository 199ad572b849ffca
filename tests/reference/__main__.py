"""Writes the generated pages."""

from tests.reference import FOLDER, PAGES, page

for name in PAGES:
    (FOLDER / f"{name}.md").write_text(page(name))
