"""Stock git pushes through real proxies while the nodes restart in turn."""
