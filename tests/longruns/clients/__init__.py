"""Programs that use GitHub's API on a real cluster."""
