"""A cluster with many real repositories."""
