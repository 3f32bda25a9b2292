"""The upstream tests that are not run, and why."""

E2E = "org.apache.rocketmq."
GRPC = "org.apache.rocketmq.broker."
TEST = "org.apache.rocketmq.test."

REASONS = {
    f"{E2E}client.consumer.PushConsumerInitTest#testErrorNameserver": "connects to a public web site instead of the cluster",
    f"{GRPC}client.consumer.PushConsumerInitTest#testErrorNameserver": "connects to a public web site instead of the cluster",
    f"{GRPC}client.producer.ProducerInitTest#testErrorNameSrvAddr": "connects to a public web site instead of the cluster",
    f"{GRPC}simple.SimpleOrderParamTest#testFIFO_simple_receive_multi_nack": "FIFO redeliveries come one at a time (docs/grpc.md)",
    f"{TEST}client.producer.batch.BatchSendIT#testBatchSend_SysInnerBatch": "needs BatchCQ and the in-process store",
    f"{TEST}client.producer.batch.BatchSendIT#testBatchSend_SysOuterBatch": "reads the in-process store",
    f"{TEST}client.producer.batch.BatchSendIT#testBatchSend_ViewMessage": "checks the class of the in-process store",
    f"{TEST}offset.LagCalculationIT#testCalculateLag": "reads the in-process store",
    f"{TEST}offset.LagCalculationIT#testEstimateLag": "reads the in-process store",
    f"{TEST}offset.OffsetNotFoundIT#testConsumeStopAndResume": "installs a hook in the in-process broker",
    f"{TEST}offset.OffsetNotFoundIT#testOffsetNotFoundException": "installs a hook in the in-process broker",
    f"{TEST}offset.OffsetResetForPopIT#testResetOffsetThenAckOldForPopOrderly": "reads the in-process broker's queue locks",
    f"{TEST}offset.OffsetResetForPopIT#testRestOffsetToSkipMsgForPopOrderly": "reads the in-process broker's queue locks",
    f"{TEST}offset.OffsetResetIT#testPullOffsetTotal": "reads the in-process store",
    f"{TEST}offset.OffsetResetIT#testResetOffsetSingleQueue": "reads the in-process store",
    f"{TEST}offset.OffsetResetIT#testResetOffsetTotal": "reads the in-process store",
    f"{TEST}smoke.NormalMessageSendAndRecvIT#testSynSendMessageWhenEnableBuildConsumeQueueConcurrently": "restarts the in-process broker",
}
