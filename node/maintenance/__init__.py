"""Background work on stored data."""
