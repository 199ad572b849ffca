"""A mistake and a near miss for each code that only ``tondo init`` gives."""

import numpy as np

from tests.support.findings.cases import case
from tests.support.training.drafting.structure import ROWS, loans, write
from tondo.app.projects.starter.service.from_tables import create_from_tables
from tondo.features.reading.format import Format


def rows(**columns):
    return loans(np.random.default_rng(0), **columns)


def draft(lab, tables, **options):
    files = write(lab.folder, tables)
    return create_from_tables(lab.project, "p", files, "y", format=Format(), **options).findings


@case
def inferred(lab):
    findings = draft(lab, {"loans": rows(y=np.arange(ROWS) % 4)}, answer=lab("", "classes"))
    return [finding for finding in findings if finding.subject == "y"]


@case
def not_read(lab):
    (folder := lab.folder / "export").mkdir()
    write(folder, {"loans": rows()})
    for name in lab(["notes.docx"], []):
        (folder / name).write_text("about the loans")
    return create_from_tables(lab.project, "p", [folder], "y", format=Format()).findings


@case
def uncertain_key(lab):
    readers = {lab("code", "reader_id"): range(500, 560), "age": np.arange(60) % 9}
    main = rows(reader_id=np.arange(ROWS) % 60 + lab(0, 500))
    return draft(lab, {"loans": main, "people": readers})


@case
def uncertain_label(lab):
    readers = np.arange(ROWS) % 60
    main = rows(reader_id=readers, y=np.random.default_rng(1).random(ROWS) < readers / 60)
    return draft(lab, {"loans": main}, label_delay=lab("", "2d"))


@case
def uncertain_time(lab):
    cars = rows(year=np.arange(ROWS) % 23 + 1990)
    del cars["lent_at"]
    return draft(lab, {"cars": cars}, time=lab("", "none"))
