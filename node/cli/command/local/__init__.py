"""Commands that start, stop and disturb a cluster on this machine."""
