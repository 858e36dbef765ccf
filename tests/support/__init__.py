"""Fakes, values and harnesses that tests and benchmarks share. This package contains no tests."""
