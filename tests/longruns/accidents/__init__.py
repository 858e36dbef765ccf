"""Tests recovery from operator errors. Each seed damages a cluster, which only the commands that doctor prints may repair."""
