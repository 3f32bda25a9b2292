"""Tests of light queues, as rocketmq-mqtt and the Java client use them."""
