"""Tests operators' accidents: a seed damages a cluster, and only the commands that ``gitquorum doctor`` prints may repair
it."""
