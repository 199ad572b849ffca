"""The options of ``tondo init``, and how they name tables and columns."""
