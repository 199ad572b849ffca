"""Work in other processes: Ray jobs, and operations that run in the background."""
