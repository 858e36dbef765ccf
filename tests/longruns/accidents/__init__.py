"""The test of operators' accidents: a seed damages a cluster, and only what ``gitquorum doctor`` prints may repair it."""
