"""A cluster in two regions, and lightweight git clients for it."""
