//! Reading messages from a backup, and writing them as new entries.

use bytes::BytesMut;
use protocol::message::{self, MessageView, sys_flag};
use store::StoredEntry;
use store::backup::SegmentCopy;

use crate::restore::error::{RestoreError, io_at};
use crate::restore::new_store::{NewStore, copy_unit};

/// Calls `visit` with each entry of `files`, and with its messages that belong to a queue.
pub(super) fn for_each_entry(
    store: &mut NewStore<'_>,
    files: &[SegmentCopy],
    mut visit: impl FnMut(&mut NewStore<'_>, &StoredEntry, Vec<MessageView<'_>>) -> Result<(), RestoreError>,
) -> Result<(), RestoreError> {
    for file in files {
        let path = file.path_in(store.source.backup.dir());
        for entry in store.source.backup.entries(file)? {
            let entry = entry?;
            let units = entry.units().map_err(io_at(&path))?;
            let views = message::walk(&units).map(|unit| unit.and_then(message::parse));
            let mut views: Vec<_> = views.collect::<Result<_, _>>().map_err(io_at(&path))?;
            views.retain(|view| {
                matches!(
                    sys_flag::transaction(view.sys_flag),
                    sys_flag::TRANSACTION_NONE | sys_flag::TRANSACTION_COMMIT
                )
            });
            visit(store, &entry, views)?;
        }
        store.advance(0)?;
    }
    Ok(())
}

/// Appends `messages` as one entry of the same payload size, unless there are none.
pub(super) fn append(store: &mut NewStore<'_>, messages: &[MessageView<'_>]) -> Result<(), RestoreError> {
    if messages.is_empty() {
        return Ok(());
    }
    let (mut units, dir) = (BytesMut::new(), &store.config.storage.commitlog);
    messages.iter().try_for_each(|view| copy_unit(view, &mut units)).map_err(io_at(dir))?;
    store.log.append_units(units, messages.len() as u32).map_err(io_at(dir))
}
