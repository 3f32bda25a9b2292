//! The gRPC addresses that a name server passes from one broker group to the others. A Trireme extension.
//!
//! They travel in a header field, which other name servers ignore and other clients never receive.

use std::collections::BTreeMap;

use crate::json::body::json_body;

/// The header field. In request 103 it holds a [`GrpcNode`]. In request 105 it is `true`, which requests a
/// [`GrpcRoute`] in the same field of the response.
pub const GRPC_FIELD: &str = "triremeGrpc";

json_body! {
    /// What a node registers. All addresses are `host:port`.
    #[derive(Eq)]
    pub struct GrpcNode {
        /// Its own address, if it serves gRPC.
        pub address: Option<String> => "address",
        /// Its `grpcEndpoints`. Empty for `auto`.
        pub endpoints: Vec<String> => "endpoints",
        /// The addresses of its group's members by node id, including those that are down.
        pub members: Vec<String> => "members",
    }

    /// How gRPC clients reach a topic on one broker group.
    #[derive(Eq)]
    pub struct GrpcGroup {
        /// The members that are up.
        pub available: Vec<String> => "available",
        /// The group's `grpcEndpoints`. Empty for `auto`.
        pub endpoints: Vec<String> => "endpoints",
        /// The host of the group's `groupAddress`.
        pub group_host: Option<String> => "groupHost",
        /// All members that serve gRPC, in an order that outlasts failures and elections.
        pub members: Vec<String> => "members",
        /// The topic's `message.type`.
        pub message_type: Option<String> => "messageType",
    }

    /// The gRPC part of a topic's route.
    #[derive(Eq)]
    pub struct GrpcRoute {
        /// By broker name.
        pub groups: BTreeMap<String, GrpcGroup> => "groups",
    }
}
