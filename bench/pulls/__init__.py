"""Times pull requests, beside Gitea and among many others."""
