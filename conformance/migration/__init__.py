"""The migration drill: moves live topics from a RocketMQ DLedger group to a Trireme group."""
