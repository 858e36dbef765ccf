"""Keeps stored data correct: scrub, repair, comparison with other nodes."""
