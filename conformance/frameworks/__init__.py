"""Tests of frameworks that are built on RocketMQ's clients."""
