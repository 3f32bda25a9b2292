//! One node's configuration: RocketMQ's `broker.conf` with its own names, a few new ones of ours, and what follows
//! from them. Pure: files, environment and network are read by the caller and handed in.
//!
//! An unknown name is a warning; a bad value or an impossible combination is refused, and all of them are told at
//! once. Where RocketMQ's default would lose acknowledged messages, ours is the safe one (`flushDiskType`).

pub(crate) mod access;
pub(crate) mod failover;
pub(crate) mod identity;
pub(crate) mod live;
pub(crate) mod machine;
pub(crate) mod messages;
pub(crate) mod network;
pub(crate) mod quorum;
pub(crate) mod storage;
mod vocabulary;

use std::fmt::Write as _;

use ::tls::{ClientSettings, PeerSettings, ServerSettings};
use settings::{EffectiveValue, Notice, Properties, Reader, SettingErrors};

pub use access::{Access, AccessMode, BootstrapUser, HttpAccess};
pub use failover::Failover;
pub use identity::Identity;
pub(crate) use live::LiveConfig;
pub use machine::Machine;
pub use messages::Messages;
pub use network::Network;
pub use quorum::Quorum;
pub use storage::{FlushDiskType, Storage};

/// Everything a broker node is told at start. A few of its values may be set anew while it runs: `config/live.rs`.
#[derive(Clone, Debug)]
pub struct BrokerConfig {
    /// Who this node is to clients and name servers.
    pub identity: Identity,
    /// Where it listens, and what it tells others to connect to.
    pub network: Network,
    /// The Raft group it belongs to.
    pub quorum: Quorum,
    /// Which clients have to sign, and how permissions are checked.
    pub access: Access,
    /// How its ports speak TLS.
    pub tls: ServerSettings,
    /// How it speaks TLS to name servers, if it does.
    pub tls_client: Option<ClientSettings>,
    /// What spares clients the stop or the death of a node.
    pub failover: Failover,
    /// Its files, and when they are flushed and deleted.
    pub storage: Storage,
    /// What it grants to producers and consumers.
    pub messages: Messages,
    /// What the operator should know; to be logged once at start.
    pub notices: Vec<Notice>,
    /// Every known name with its value in force, in the order of the documentation.
    effective: Vec<EffectiveValue>,
    /// What it was read from, to be read again with something set over it.
    properties: Properties,
    machine: Machine,
}

impl BrokerConfig {
    /// Reads `properties` as set by file and command line; `machine` fills in what they leave open.
    ///
    /// # Errors
    /// All bad values and impossible combinations at once.
    pub fn read(mut properties: Properties, machine: &Machine) -> Result<Self, SettingErrors> {
        if let Some(addrs) = &machine.namesrv_addr {
            properties.set_fallback("namesrvAddr", addrs, settings::Place::Environment("NAMESRV_ADDR"));
        }
        let mut reader = Reader::new(properties.clone(), vocabulary::VOCABULARY, &machine.home);
        let identity = Identity::read(&mut reader, machine);
        let quorum = Quorum::read(&mut reader, &identity.broker_name);
        identity::check_role(&mut reader, quorum.is_group);
        let failover = Failover::read(&mut reader);
        let network = Network::read(&mut reader, machine, &quorum, &failover);
        let storage = Storage::read(&mut reader, machine);
        let messages = Messages::read(&mut reader, storage.segment_bytes);
        let access = Access::read(&mut reader, &quorum);
        let (tls, tls_client) = (ServerSettings::read(&mut reader), ClientSettings::read(&mut reader));
        if quorum.checks_certificates && (tls.identity.is_none() || tls.trust.is_none()) {
            let reason = "it needs tls.server.certPath, tls.server.keyPath and tls.server.trustCertPath";
            reader.reject(&["peerTls"], reason);
        }
        let values = reader.finish()?;
        let (notices, effective) = (values.notices, values.effective);
        let machine = machine.clone();
        Ok(Self {
            identity,
            network,
            quorum,
            access,
            tls,
            tls_client,
            failover,
            storage,
            messages,
            notices,
            effective,
            properties,
            machine,
        })
    }

    /// Whether the operator set `name`, rather than leaving it at its default.
    pub(crate) fn is_set(&self, name: &str) -> bool {
        self.effective.iter().any(|entry| entry.name == name && entry.place.is_some())
    }

    /// The certificates for connections between the nodes.
    pub fn peer_certificates(&self) -> PeerSettings {
        PeerSettings {
            identity: self.tls.identity.clone(),
            trust: self.tls.trust.clone().filter(|_| self.quorum.checks_certificates),
        }
    }

    /// What this machine calls itself.
    pub fn host_name(&self) -> &str {
        &self.machine.host_name
    }

    /// Every name with its value in force.
    pub fn effective(&self) -> &[EffectiveValue] {
        &self.effective
    }

    /// All values in force as a property file, one a line (`mqbroker -p`, `mqadmin getBrokerConfig`).
    pub fn listing(&self) -> String {
        format_properties(self.effective.iter())
    }

    /// The values that tell one installation from another, as a property file (`mqbroker -m`).
    pub fn important_listing(&self) -> String {
        format_properties(self.effective.iter().filter(|entry| vocabulary::IMPORTANT.contains(&entry.name)))
    }
}

fn format_properties<'a>(values: impl Iterator<Item = &'a EffectiveValue>) -> String {
    values.fold(String::new(), |mut text, entry| {
        writeln!(text, "{entry}").expect("a String takes all");
        text
    })
}

#[cfg(test)]
mod tests;
