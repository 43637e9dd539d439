"""Code shared by all benchmarks: options, packages, processes, rounds and reports."""
