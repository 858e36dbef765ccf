"""Protection rules: who may move which refs, and what must hold first."""
