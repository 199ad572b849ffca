"""What every package needs of its surroundings: time, files, processes and servers."""
