"""Moves repositories to their target voters and read replicas."""
