"""Real node processes with a real broker."""
