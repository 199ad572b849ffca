"""An installation: its settings, its home, and the choice of its stores."""
