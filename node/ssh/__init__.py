"""Speaks SSH, in a process for each connection: encryption must not stop the node that votes. It decides nothing."""
