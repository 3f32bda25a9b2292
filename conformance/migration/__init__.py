"""The migration drill: moves live topics from RocketMQ to a Trireme group."""
