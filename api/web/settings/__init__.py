"""The pages of a repository's settings, and the forms that they share with those of an owner."""
