"""Tests of clusters whose nodes, disks or broker fail."""
