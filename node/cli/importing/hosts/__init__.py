"""``gitquorum repo import --all``: copies every repository of an owner on GitHub, Gitea or
GitLab."""
