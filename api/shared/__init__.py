"""What the web UI and GitHub's API share: an authorized request, and the work that both do for it.

This package imports neither of them.
"""
