"""Tests recovery from operator errors.
Each seed damages a cluster, then repairs it using only the advice of ``doctor``."""
