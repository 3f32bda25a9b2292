//! Directories that belong to RocketMQ, to another program or to another node are rejected and left
//! untouched.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use platform::PortBlock;
use rustix::fs::{FlockOperation, fcntl_lock};

use crate::{TRIREME, check};

const QUEUE_FILE: &str = "consumequeue/Orders/0/00000000000000000000";
const INDEX_FILE: &str = "index/20260101120000000";
const PLAIN: [&str; 6] =
    ["lock", "checkpoint", "config/topics.json", "commitlog/00000000000000000000", QUEUE_FILE, INDEX_FILE];
const DLEDGER: [&str; 5] =
    ["lock", "dledger-n0/currterm", "dledger-n0/data/00000000000000000000", QUEUE_FILE, INDEX_FILE];

fn create(dir: &Path, files: &[&str]) {
    for path in files.iter().map(|file| dir.join(file)) {
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&path, if path.ends_with("lock") { "" } else { "not ours" }).unwrap();
    }
}

/// Every file and directory below `dir`, with the contents of the files.
fn snapshot(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut all = BTreeMap::new();
    for path in std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            all.extend(snapshot(&path));
        }
        all.insert(path.clone(), std::fs::read(&path).unwrap_or_default());
    }
    all
}

/// Starts a standalone broker in `dir` and stops it once it is serving. Returns its error output if it fails
/// to start.
fn start(dir: &Path, settings: &[&str]) -> Option<String> {
    let ports = PortBlock::claim().unwrap();
    // The VIP port is two below.
    let port = format!("listenPort={}", ports.port(3));
    let fixed =
        [&port, "httpPort=0", "grpcServerPort=0", "bindAddress=127.0.0.1", "mappedFileSizeCommitLog=8388608"];
    let mut child = Command::new(TRIREME)
        .arg("broker")
        .args(fixed.iter().chain(settings).flat_map(|setting| ["--set", setting]))
        .current_dir(dir)
        .env("HOME", dir.join("home"))
        .env("TRIREME_PARENT", std::process::id().to_string())
        .env_remove("NAMESRV_ADDR")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let has_booted = BufReader::new(child.stdout.take().unwrap()).lines().next().is_some();
    if has_booted {
        drop(child.stdin.take());
    }
    let mut stderr = String::new();
    child.stderr.take().unwrap().read_to_string(&mut stderr).unwrap();
    child.wait().unwrap();
    (!has_booted).then_some(stderr)
}

#[test]
fn a_foreign_store_is_refused_and_left_untouched() {
    let cases: [(&[&str], &str); 13] = [
        (&PLAIN, "storePathRootDir=missing/../old"),
        (&["lock", "events.jsonl"], "storePathRootDir=old"),
        (&PLAIN, "storePathRootDir=old"),
        (&DLEDGER, "storePathRootDir=old"),
        (&PLAIN, "storePathCommitLog=old/commitlog"),
        (&PLAIN, "storePathCommitLog=old"),
        (&PLAIN, "storePathRootDir=old/consumequeue/new"),
        (&DLEDGER, "storePathDLedgerCommitLog=old"),
        (&DLEDGER, "storePathDLedgerCommitLog=old/dledger-n0"),
        (&[QUEUE_FILE], "storePathRootDir=old"),
        (&["index/notes.txt"], "storePathRootDir=old"),
        (&["events.jsonl"], "storePathRootDir=old"),
        (&["checkpoints/model.bin"], "storePathCommitLog=old"),
    ];
    for (files, setting) in cases {
        let dir = tempfile::tempdir().unwrap();
        create(&dir.path().join("old"), files);
        let before = snapshot(dir.path());
        let error = start(dir.path(), &[setting]).expect(setting);
        assert!(error.contains("docs/migrating.md"), "{setting}: {error}");
        assert_eq!(snapshot(dir.path()), before, "{setting}");
    }
}

#[test]
fn up_and_migrate_leave_foreign_files_alone() {
    for (below, files) in [("", &PLAIN[..]), ("n1", &DLEDGER), ("", &["conf/namesrv.conf"])] {
        let dir = tempfile::tempdir().unwrap();
        create(&dir.path().join(below), files);
        let before = snapshot(dir.path());
        let path = dir.path().to_str().unwrap();
        // The bad value ends an `up` that got past the check, instead of leaving it running.
        check(&["up", "--dir", path, "--set", "flushDiskType=x"], 1, "", "docs/migrating.md");
        check(
            &["up", "--dir", &format!("{path}/missing/.."), "--set", "flushDiskType=x"],
            1,
            "",
            "docs/migrating.md",
        );
        assert_eq!(snapshot(dir.path()), before, "{files:?}");
    }
    let dir = tempfile::tempdir().unwrap();
    let [theirs, ours, inside] = ["theirs", "ours", "ours/new"].map(|name| dir.path().join(name));
    create(&theirs, &PLAIN);
    create(&ours, &["commitlog/raft/identity"]);
    let before = snapshot(dir.path());
    check(&["migrate", theirs.to_str().unwrap(), inside.to_str().unwrap()], 1, "", "docs/migrating.md");
    check(&["migrate", ours.to_str().unwrap(), inside.to_str().unwrap()], 1, "", "is inside");
    assert_eq!(snapshot(dir.path()), before);
}

#[test]
fn our_own_store_opens_beside_other_files_but_never_deletes_one() {
    let dir = tempfile::tempdir().unwrap();
    let store = dir.path().join("home/store");
    create(&store, &["README", "lost+found/1"]);
    assert_eq!(start(dir.path(), &[]), None);
    let leftovers = ["checkpoint", "config/topics.json"];
    let set_age = |time| {
        for file in leftovers {
            std::fs::File::open(store.join(file)).unwrap().set_modified(time).unwrap();
        }
    };
    create(&store, &leftovers);
    let written = std::fs::metadata(store.join("checkpoint")).unwrap().modified().unwrap();
    set_age(written + Duration::from_secs(1));
    assert!(start(dir.path(), &[]).unwrap().contains("RocketMQ store"), "RocketMQ has used the store since");
    // An earlier release started in RocketMQ's store and left them.
    set_age(written - Duration::from_secs(3_600));
    assert_eq!(start(dir.path(), &[]), None);
    let backups = ["commitlog/checkpoints/copy.tar", "commitlog/checkpoints/2026-12-25.tar.gz"];
    for file in [INDEX_FILE, "consumequeue/Orders/notes.txt"].into_iter().chain(backups) {
        create(&store, &[file]);
        assert!(start(dir.path(), &[]).expect(file).contains(file));
        std::fs::remove_file(store.join(file)).unwrap();
    }
}

#[test]
fn a_lock_taken_as_java_takes_it_is_seen() {
    let dir = tempfile::tempdir().unwrap();
    let lock = std::fs::File::create(dir.path().join("lock")).unwrap();
    fcntl_lock(&lock, FlockOperation::NonBlockingLockExclusive).unwrap();
    assert!(start(dir.path(), &["storePathRootDir=."]).unwrap().contains("in use by another process"));
}

#[test]
fn a_broker_name_mismatch_suggests_the_line_to_add() {
    let dir = tempfile::tempdir().unwrap();
    assert_eq!(start(dir.path(), &["brokerName=old-host"]), None);
    let error = start(dir.path(), &[]).unwrap();
    assert!(error.contains("set brokerName=old-host in"), "{error}");
    assert_eq!(start(dir.path(), &["brokerName=old-host"]), None);
}

#[test]
fn a_store_under_an_unexpanded_path_stays_in_use() {
    let dir = tempfile::tempdir().unwrap();
    assert_eq!(start(dir.path(), &["storePathRootDir=./~/store"]), None);
    assert_eq!(start(dir.path(), &["storePathRootDir=~/store"]), None);
    assert!(!dir.path().join("home").exists());
}
