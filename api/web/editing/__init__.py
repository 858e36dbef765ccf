"""The pages that edit, add, upload, rename and delete files."""
