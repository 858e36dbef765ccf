"""Times a review in the browser."""
