"""Shows the content of repositories as HTML, in processes apart: a hostile file must not stop the node that votes."""
