"""What the platform starts by itself: schedules, rules and maintenance jobs."""
