"""Building blocks for reports in the terminal, in Markdown and in HTML."""
