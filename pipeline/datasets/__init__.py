"""Which datasets exist, where they are, and which of their files is which frame."""
