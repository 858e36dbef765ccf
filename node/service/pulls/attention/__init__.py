"""Finds out who must act on a pull request, and tells them through lists, mail and webhooks."""
