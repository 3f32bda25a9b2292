"""The growth benchmark: what a group costs at a usual size, and at ten times that."""
