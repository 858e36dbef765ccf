"""Push mirrors on real nodes, against Gitea and a second cluster."""
