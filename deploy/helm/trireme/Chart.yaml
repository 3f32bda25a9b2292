apiVersion: v2
name: trireme
description: A RocketMQ-compatible message broker, replicated with Raft
type: application
# Both equal the version in the root Cargo.toml.
version: 0.3.0
appVersion: 0.3.0
# Pods have the label apps.kubernetes.io/pod-index from this version on.
kubeVersion: ">=1.28.0-0"
keywords: [rocketmq, messaging, raft]
