"""What all commands share: output formats, progress bars and common options."""
