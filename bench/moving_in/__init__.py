"""Times an import of pull requests, beside the migration of Gitea."""
