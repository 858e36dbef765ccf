"""Shows and settles the consequences of disabling or removing an account or a group, and cleans up
after a removal."""
