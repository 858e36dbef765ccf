"""What stops, survives or becomes unusable when an account or a group is disabled or removed, and
what to do about it."""
