"""What benchmarks run in processes of their own: parts of Tondo, and baselines."""
