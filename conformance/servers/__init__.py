"""The servers that suites and benchmarks run against."""
