"""Moves repositories to the voters and read replicas that placement has chosen."""
