"""Moves an organization from a real Gitea, and compares what its people see and can do.

``organization`` and ``pull_requests`` build it through Gitea's API and pages. ``conversations`` and
``rights`` then use both servers as clients do, and share no code with the import.
"""
