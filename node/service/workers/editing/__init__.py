"""Prepares what people change in the browser: the text to edit, its preview, and the commit."""
