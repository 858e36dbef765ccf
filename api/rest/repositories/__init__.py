"""The routes for repositories: their names, refs, history, copies and transactions."""
