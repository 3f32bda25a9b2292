//! Authentication of brokers by challenge and response, when `registerSecret` is set.

use platform::Platform;
use protocol::Command;
use protocol::code::{request, response};
use protocol::proof::{CHALLENGE, RegisterSecret};
use rand::Rng;

/// Verifies that broker requests come from a holder of the register secret.
pub(super) struct BrokerAuth {
    secret: RegisterSecret,
    /// A random key, so that challenges are unpredictable and differ after a restart.
    challenge_key: RegisterSecret,
}

impl BrokerAuth {
    pub(super) fn new(secret: RegisterSecret, platform: &Platform) -> Self {
        let key: u128 = platform.rng.rng("challenges").random();
        Self { secret, challenge_key: RegisterSecret::new(format!("{key:032x}")) }
    }

    /// Returns a rejection that carries a challenge, if `command` is a broker request without a valid MAC.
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
        let remark = "this name server requires registerSecret, and the request is not authenticated with it";
        Some(
            Command::response_to(command, response::SYSTEM_ERROR)
                .with_remark(remark)
                .with(CHALLENGE, challenge),
        )
    }
}
