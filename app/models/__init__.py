"""Models: training them, by hand or automatically, and their versions."""
