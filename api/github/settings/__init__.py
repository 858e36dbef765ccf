"""The settings in GitHub's API: repositories, deploy keys, webhooks, collaborators, teams and
branch protection."""
