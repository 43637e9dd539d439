"""Code shared by the benchmarks that run whole jobs on Squall and on other engines."""
