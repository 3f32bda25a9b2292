//! The enumerations. A field holds the number, so that an unknown one can be decoded.

/// The outcome of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum TransactionResolution {
    Unspecified = 0,
    Commit = 1,
    Rollback = 2,
}

/// What prompted the end of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum TransactionSource {
    Unspecified = 0,
    Client = 1,
    ServerCheck = 2,
}

/// What a queue may be used for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum Permission {
    Unspecified = 0,
    None = 1,
    Read = 2,
    Write = 3,
    ReadWrite = 4,
}

/// The language of a filter expression.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum FilterType {
    Unspecified = 0,
    Tag = 1,
    Sql = 2,
}

/// The kind of host in an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum AddressScheme {
    Unspecified = 0,
    Ipv4 = 1,
    Ipv6 = 2,
    DomainName = 3,
}

/// The kind of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum MessageType {
    Unspecified = 0,
    Normal = 1,
    Fifo = 2,
    Delay = 3,
    Transaction = 4,
    Lite = 5,
    Priority = 6,
}

/// The algorithm of a checksum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum DigestType {
    Unspecified = 0,
    Crc32 = 1,
    Md5 = 2,
    Sha1 = 3,
}

/// The role of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum ClientType {
    Unspecified = 0,
    Producer = 1,
    PushConsumer = 2,
    SimpleConsumer = 3,
    PullConsumer = 4,
    LitePushConsumer = 5,
    LiteSimpleConsumer = 6,
}

/// The compression of a message body.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum Encoding {
    Unspecified = 0,
    Identity = 1,
    Gzip = 2,
}

/// The language of an SDK.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum Language {
    Unspecified = 0,
    Java = 1,
    Cpp = 2,
    DotNet = 3,
    Golang = 4,
    Rust = 5,
    Python = 6,
    Php = 7,
    NodeJs = 8,
    Ruby = 9,
    ObjectiveC = 10,
    Dart = 11,
    Kotlin = 12,
}

/// The outcome of a call. It travels in the response; the gRPC status is OK either way.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum Code {
    Unspecified = 0,
    Ok = 20_000,
    MultipleResults = 30_000,
    BadRequest = 40_000,
    IllegalAccessPoint = 40_001,
    IllegalTopic = 40_002,
    IllegalConsumerGroup = 40_003,
    IllegalMessageTag = 40_004,
    IllegalMessageKey = 40_005,
    IllegalMessageGroup = 40_006,
    IllegalMessagePropertyKey = 40_007,
    InvalidTransactionId = 40_008,
    IllegalMessageId = 40_009,
    IllegalFilterExpression = 40_010,
    IllegalInvisibleTime = 40_011,
    IllegalDeliveryTime = 40_012,
    InvalidReceiptHandle = 40_013,
    MessagePropertyConflictWithType = 40_014,
    UnrecognizedClientType = 40_015,
    MessageCorrupted = 40_016,
    ClientIdRequired = 40_017,
    IllegalPollingTime = 40_018,
    IllegalOffset = 40_019,
    IllegalLiteTopic = 40_020,
    Unauthorized = 40_100,
    PaymentRequired = 40_200,
    Forbidden = 40_300,
    NotFound = 40_400,
    MessageNotFound = 40_401,
    TopicNotFound = 40_402,
    ConsumerGroupNotFound = 40_403,
    OffsetNotFound = 40_404,
    RequestTimeout = 40_800,
    PayloadTooLarge = 41_300,
    MessageBodyTooLarge = 41_301,
    MessageBodyEmpty = 41_302,
    PreconditionFailed = 42_800,
    TooManyRequests = 42_900,
    LiteTopicQuotaExceeded = 42_901,
    LiteSubscriptionQuotaExceeded = 42_902,
    RequestHeaderFieldsTooLarge = 43_100,
    MessagePropertiesTooLarge = 43_101,
    InternalError = 50_000,
    InternalServerError = 50_001,
    HaNotAvailable = 50_002,
    NotImplemented = 50_100,
    ProxyTimeout = 50_400,
    MasterPersistenceTimeout = 50_401,
    SlavePersistenceTimeout = 50_402,
    Unsupported = 50_500,
    VersionUnsupported = 50_501,
    VerifyFifoMessageUnsupported = 50_502,
    FailedToConsumeMessage = 60_000,
}
