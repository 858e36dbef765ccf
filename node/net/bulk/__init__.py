"""Moves large bodies in transfer threads, so that the event loop only decides about them."""
