"""Times everyday pages and API calls, beside Gitea."""
