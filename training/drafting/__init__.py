"""Drafts a project from the user's tables. ``project.py`` runs the stages, a folder each.

They are ``read``, ``resolve``, ``prepare``, ``link``, ``target``, ``screen``, ``split``,
``features``, ``checks``, ``define`` and ``write``, and each has an immutable result. They share
``options``, the statistics in ``profile``, and the ``steps`` that a project's ``prepare.py``
repeats. ``read`` uses the parsers of ``ingest``. ``define`` returns objects, which
``training/writing/`` turns into files, as it does those of a notebook.
"""
