"""Shows the content of repositories as HTML, in worker processes: a hostile file must not stop the node that votes."""
