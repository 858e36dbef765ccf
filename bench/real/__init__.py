"""Benchmarks gitquorum and other servers with stock git and a real history."""
