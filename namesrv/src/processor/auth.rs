//! Decides who may make a request: anyone may read the routes, and the rest needs a listed address or `registerSecret`.

use platform::Platform;
use protocol::Command;
use protocol::code::namesrv::{Kind, kind};
use protocol::code::response;
use protocol::proof::{CHALLENGE, PROOF, RegisterSecret};
use rand::Rng;
use remoting::{Connection, LogLimit};
use settings::{Networks, Standing};

use crate::config::Config;

pub(super) struct Gate {
    networks: Networks,
    secret: Option<RegisterSecret>,
    /// A random key, so that challenges are unpredictable and differ after a restart.
    challenge_key: RegisterSecret,
    log_limit: LogLimit,
}

impl Gate {
    pub(super) fn new(config: &Config, platform: &Platform) -> Self {
        let key: u128 = platform.rng.rng("challenges").random();
        Self {
            networks: config.networks.clone(),
            secret: config.register_secret.clone(),
            challenge_key: RegisterSecret::new(format!("{key:032x}")),
            log_limit: LogLimit::default(),
        }
    }

    /// Returns the refusal of `command`, unless it may proceed. If there is a secret, the refusal carries a challenge.
    pub(super) fn check(&self, connection: &Connection, command: &Command) -> Option<Command> {
        let (ip, kind) = (connection.peer().ip(), kind(command.code));
        let standing = match kind {
            Some(Kind::Routes) => return None,
            Some(Kind::Read) => Standing::Client,
            Some(Kind::Registration | Kind::Change) | None => Standing::Admin,
        };
        // With a secret, not even a broker on this machine registers without it, unless the list says so.
        let needs_secret = kind == Some(Kind::Registration)
            && self.secret.is_some()
            && !self.networks.is_set(Standing::Admin);
        if !needs_secret && self.networks.allows(ip, standing) {
            return None;
        }
        let remedy = self.networks.refusal(ip, standing, "name server");
        let Some(secret) = &self.secret else {
            self.log(command, &remedy);
            return Some(Command::response_to(command, response::NO_PERMISSION).with_remark(remedy));
        };
        let challenge = self.challenge_key.challenge(connection.id());
        if secret.is_proved(command, &challenge) {
            return None;
        }
        let remark = format!("the request is not authenticated with registerSecret, and {remedy}");
        // A broker's first request on a connection has no proof, because it fetches the challenge.
        if command.ext.contains(PROOF) {
            self.log(command, &remark);
        }
        Some(
            Command::response_to(command, response::NO_PERMISSION)
                .with_remark(remark)
                .with(CHALLENGE, challenge),
        )
    }

    fn log(&self, command: &Command, reason: &str) {
        if let Some(suppressed) = self.log_limit.admit() {
            let group = command.ext.get("brokerName");
            tracing::warn!(target: "audit", code = command.code, group, suppressed, "refused a request: {reason}");
        }
    }
}
