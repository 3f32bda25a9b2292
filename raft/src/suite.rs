//! Runs openraft's storage test suite against the commitlog, and provides the golden file helper.

use std::collections::BTreeMap;
use std::sync::Arc;

use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};
use platform::Platform;
use platform::watch;
use store::{Checkpoint, LogReader, SealState, StoredEntry};
use tempfile::TempDir;

use crate::config::NodeConfig;
use crate::log::files::Files;
use crate::log::log_store::LogStore;
use crate::state::apply::{Apply, ApplyError, Halt, ReadSeal, Reply, WriteSections};
use crate::state::checkpoints::CheckpointWriter;
use crate::state::state_machine::{SnapshotBoundary, StateMachine};
use crate::types::TypeConfig;
use crate::warnings::Warnings;

struct NoopApply;

impl Apply for NoopApply {
    fn apply(&mut self, _entry: &StoredEntry) -> Result<Reply, Halt> {
        Ok(Reply::default())
    }

    fn checkpoint(&mut self) -> (ReadSeal, WriteSections) {
        (Box::new(SealState::default), Box::new(|_| Ok(())))
    }

    fn restore(&mut self, _checkpoint: Option<&Checkpoint>, _log: &LogReader) -> Result<(), ApplyError> {
        Ok(())
    }

    fn install(&mut self, _checkpoint: &Checkpoint) -> Result<(), ApplyError> {
        Ok(())
    }
}

struct Builder;

impl StoreBuilder<TypeConfig, LogStore, StateMachine, TempDir> for Builder {
    async fn build(&self) -> Result<(TempDir, LogStore, StateMachine), StorageError<TypeConfig>> {
        let dir = tempfile::tempdir().unwrap();
        let mut config =
            NodeConfig::new("suite", 1, BTreeMap::new(), "127.0.0.1:0".parse().unwrap(), dir.path());
        config.segment_bytes = 1 << 20;
        let (files, recovery) = Files::open(&config, &Platform::os()).unwrap();
        let (writer, _thread) =
            CheckpointWriter::start(files.tasks(), Arc::clone(&files), Warnings::default()).unwrap();
        let machine = StateMachine::new(
            Box::new(NoopApply),
            Arc::clone(&files),
            recovery.checkpoint,
            SnapshotBoundary::default(),
            writer,
            watch::Sender::new(None),
        )
        .unwrap();
        Ok((dir, LogStore::new(files, 0), machine))
    }
}

#[tokio::test]
async fn the_storage_suite_passes_on_the_real_log() {
    Suite::test_all(Builder).await.unwrap();
}

/// See [`store::codec::golden::check`].
#[track_caller]
pub(crate) fn golden<R: store::codec::Record + PartialEq + std::fmt::Debug>(
    newest: &[R],
    old: &[(u16, &[R])],
) {
    let dir = std::path::Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/testdata"));
    store::codec::golden::check(dir, newest, old);
}
