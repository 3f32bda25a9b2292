//! Commands of RocketMQ 4.9 and 5.3 that do not apply to Trireme, each with the reason.

use std::ffi::OsString;

const ACCESS: &str = "it manages RocketMQ 4's ACLs; use createUser, createAcl and importAcl instead";
const CONTROLLER: &str = "Trireme has no controller, because each group elects its own leader; see leader, status and transferLeader";
const CONTAINER: &str = "Trireme has no broker containers; each node is a separate process";
const STATIC: &str =
    "Trireme has no static topics; create an ordinary topic, whose queues stay in their broker group";
const ROCKSDB: &str =
    "Trireme does not use RocksDB; topics, groups and offsets are in the replicated log; see exportMetadata";
const COLD: &str = "Trireme has no cold data flow control";
const COMPACTION: &str = "Trireme has no compacted topics";
const POP: &str = "pop state is in the replicated log, not in a separate store; see consumerProgress";
const FLUSH: &str = "the commit point is decided by a quorum and cannot be set by hand";
const MONITOR: &str =
    "Trireme has no monitor process; use consumerProgress for consumer lag, or scrape /metrics on each node";

/// Command name and reason.
const UNSUPPORTED: &[(&str, &str)] = &[
    ("updateAclConfig", ACCESS),
    ("deleteAclConfig", ACCESS),
    ("getAclConfig", ACCESS),
    ("getAccessConfigSubCommand", ACCESS),
    ("clusterAclConfigVersion", ACCESS),
    ("updateGlobalWhiteAddr", ACCESS),
    ("getControllerConfig", CONTROLLER),
    ("updateControllerConfig", CONTROLLER),
    ("getControllerMetaData", CONTROLLER),
    ("electMaster", CONTROLLER),
    ("cleanBrokerMetadata", CONTROLLER),
    ("getSyncStateSet", CONTROLLER),
    ("getBrokerEpoch", CONTROLLER),
    ("addBroker", CONTAINER),
    ("removeBroker", CONTAINER),
    ("updateStaticTopic", STATIC),
    ("remappingStaticTopic", STATIC),
    ("exportMetadataInRocksDB", ROCKSDB),
    ("rocksDBConfigToJson", ROCKSDB),
    ("checkRocksdbCqWriteProgress", ROCKSDB),
    ("getColdDataFlowCtrInfo", COLD),
    ("updateColdDataFlowCtrGroupConfig", COLD),
    ("removeColdDataFlowCtrGroupConfig", COLD),
    ("setCommitLogReadAheadMode", "Trireme leaves read-ahead to the operating system"),
    ("dumpCompactionLog", COMPACTION),
    ("exportPopRecord", POP),
    ("resetMasterFlushOffset", FLUSH),
    ("startMonitoring", MONITOR),
];

/// If the command line names an unsupported command, returns its name and the reason.
pub(crate) fn find(args: &[OsString]) -> Option<(&'static str, &'static str)> {
    let subcommands = crate::commands::all();
    // The first argument that names any command is the command. Later ones may be values that look like one.
    args.iter().skip(1).filter_map(|arg| arg.to_str()).find_map(|word| {
        if subcommands.iter().any(|subcommand| subcommand.get_name() == word) {
            return Some(None);
        }
        UNSUPPORTED
            .iter()
            .find(|(subcommand, _)| subcommand.eq_ignore_ascii_case(word))
            .map(|entry| Some(*entry))
    })?
}

#[cfg(test)]
mod tests {
    use super::*;

    fn unsupported_name(line: &str) -> Option<&'static str> {
        find(&line.split(' ').map(OsString::from).collect::<Vec<_>>()).map(|(subcommand, _)| subcommand)
    }

    #[test]
    fn matches_command_names_case_insensitively_but_not_values() {
        assert_eq!(unsupported_name("mqadmin -n a:1 ADDBROKER -c C"), Some("addBroker"));
        assert_eq!(unsupported_name("mqadmin topicRoute -t addBroker"), None);
        assert_eq!(unsupported_name("mqadmin nonsense"), None);
    }

    #[test]
    fn no_unsupported_command_is_implemented() {
        let subcommands = crate::commands::all();
        for (subcommand, _) in UNSUPPORTED {
            assert!(subcommands.iter().all(|known| known.get_name() != *subcommand), "{subcommand}");
        }
    }
}
