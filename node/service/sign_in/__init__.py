"""Company login in the browser."""
