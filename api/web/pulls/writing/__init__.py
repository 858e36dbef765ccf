"""What helps to write a review: previews, the completion of names, and suggestions."""
