"""The checkers for a run's results, and tests proving that they detect violations."""
