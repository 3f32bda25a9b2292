//! Names known without a field of their own.

use settings::Vocabulary;

/// Spellings we take for RocketMQ's, and names of RocketMQ's that change nothing here.
///
/// RocketMQ writes `DLeger`, one `d` fewer than the product; half the world writes it right.
pub(super) const VOCABULARY: Vocabulary = Vocabulary {
    aliases: &[
        ("enableDLedgerCommitLog", "enableDLegerCommitLog"),
        ("dLedgerGroup", "dLegerGroup"),
        ("dLedgerPeers", "dLegerPeers"),
        ("dLedgerSelfId", "dLegerSelfId"),
        ("preferredLeaderIds", "preferredLeaderId"),
    ],
    without_effect: &[
        "*ThreadPoolNums",
        "*ThreadPoolQueueCapacity",
        "aclCache*",
        "asyncSendEnable",
        "authenticationMetadataProvider",
        "authenticationProvider",
        "authenticationStrategy",
        "authorizationMetadataProvider",
        "authorizationProvider",
        "authorizationStrategy",
        "compressedRegister",
        "duplicationEnable",
        "enableSlaveActingMaster",
        "flushCommitLogTimed",
        "forceRegister",
        "haHousekeepingInterval",
        "haSendHeartbeatInterval",
        "inSyncReplicas",
        "innerClientAuthenticationCredentials",
        "migrateAuthFromV1Enabled",
        "rocketmqHome",
        "server*Threads",
        "slaveReadEnable",
        "statefulAuth*",
        "totalReplicas",
        "useEpollNativeSelector",
        "useReentrantLockWhenPutMessage",
        "userCache*",
    ],
    security: &[
        "accessMode",
        "aclEnable",
        "authenticationEnabled",
        "authorizationEnabled",
        "httpAccess",
        "peerSecret",
        "peerSecretFile",
        "peerTls",
        "registerSecret*",
        "tls.*",
        "useTLS",
    ],
};

/// What `mqbroker -m` prints.
pub(super) const IMPORTANT: &[&str] = &[
    "brokerClusterName",
    "brokerName",
    "namesrvAddr",
    "brokerIP1",
    "listenPort",
    "httpPort",
    "enableDLegerCommitLog",
    "dLegerGroup",
    "dLegerPeers",
    "dLegerSelfId",
    "storePathRootDir",
    "storePathCommitLog",
    "flushDiskType",
    "autoCreateTopicEnable",
    "autoCreateSubscriptionGroup",
    "fileReservedTime",
    "maxMessageSize",
];
