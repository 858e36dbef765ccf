"""Mail to people, as one more receiver of the events of pull requests."""
