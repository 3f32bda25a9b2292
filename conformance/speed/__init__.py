"""The side-by-side benchmark; `run` is its command."""
