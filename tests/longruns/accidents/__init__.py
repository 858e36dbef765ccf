"""Tests recovery from operator errors. Each seed damages a cluster, then repairs it only with commands that doctor prints."""
