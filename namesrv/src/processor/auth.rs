//! Who may say who leads: with `registerSecret`, brokers that prove that they know it.

use platform::Platform;
use protocol::Command;
use protocol::code::{request, response};
use protocol::proof::{CHALLENGE, RegisterSecret};
use rand::Rng;

/// The proofs that one name server asks for.
pub(super) struct BrokerAuth {
    secret: RegisterSecret,
    /// Only this name server can make its challenges, and no other run of it makes the same.
    challenge_key: RegisterSecret,
}

impl BrokerAuth {
    pub(super) fn new(secret: RegisterSecret, platform: &Platform) -> Self {
        let key: u128 = platform.rng.rng("challenges").random();
        Self { secret, challenge_key: RegisterSecret::new(format!("{key:032x}")) }
    }

    /// The answer to a request that only a broker may make, if it does not prove that it comes from one.
    pub(super) fn check(&self, connection: u64, command: &Command) -> Option<Command> {
        let is_broker_request = matches!(
            command.code,
            request::REGISTER_BROKER
                | request::UNREGISTER_BROKER
                | request::BROKER_HEARTBEAT
                | request::QUERY_DATA_VERSION
        );
        let challenge = self.challenge_key.challenge(connection);
        if !is_broker_request || self.secret.is_proved(command, &challenge) {
            return None;
        }
        let remark =
            "this name server has a registerSecret, and this request does not prove that its sender knows it";
        Some(
            Command::response_to(command, response::SYSTEM_ERROR)
                .with_remark(remark)
                .with(CHALLENGE, challenge),
        )
    }
}
