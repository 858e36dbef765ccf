"""What the Files tab adds to a diff: the places of comments, and the marks of viewed files."""
