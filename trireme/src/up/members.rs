//! The member list of a `trireme up` directory.
//!
//! The list has its own file and is never inferred from the node directories. Those can be deleted one at a
//! time, and if the remaining nodes believed that they were the whole group, they could agree on a history
//! that lacks acknowledged messages. A node whose directory is gone rejoins the same group empty, under its
//! old name. That is not safe for a majority, so `up` refuses it.

use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use platform::Disk;

use super::files;

/// The file of member names, one per line.
pub(crate) const FILE: &str = "up-members";
/// The numbers of nodes that a group can start with.
const SIZES: [u16; 3] = [1, NODES_DEFAULT, NODES_MAX];
const NODES_DEFAULT: u16 = 3;
pub(crate) const NODES_MAX: u16 = 5;
/// The file is about ten bytes long.
const FILE_BYTES_MAX: u64 = 4_096;

/// Returns the size of the group in `dir`. It comes from the member file or, if the directory predates that
/// file, from the property files. A new directory gets the requested size.
///
/// # Errors
/// If the requested size differs from the group's, the member file is unreadable, or a majority has lost its
/// data.
pub(crate) fn count(disk: &dyn Disk, dir: &Path, requested: Option<&str>) -> anyhow::Result<u16> {
    let requested = requested.map(str::parse::<u16>).transpose()?;
    let present: Vec<u16> = (0..NODES_MAX).filter(|index| disk.exists(&store_dir(dir, *index))).collect();
    let members = match read_recorded(disk, dir)? {
        Some(members) => members,
        None if present.is_empty() => return Ok(requested.unwrap_or(NODES_DEFAULT)),
        None => match (count_from_conf(disk, dir), requested) {
            (Some(members), _) | (None, Some(members)) => members,
            (None, None) => bail!(
                "{} has data for {}, but the size of the group is unknown; pass --nodes 1, 3 or 5",
                dir.display(),
                names(&present)
            ),
        },
    };
    if let Some(requested) = requested.filter(|requested| *requested != members) {
        bail!(
            "{} holds a group of {members}, not {requested}; omit --nodes, or choose another --dir",
            dir.display()
        );
    }
    let missing: Vec<u16> = (0..members).filter(|index| !present.contains(index)).collect();
    if !present.is_empty() && missing.len() > usize::from(members / 2) {
        bail!(
            "the data of {} of {members} nodes is missing from {} ({}), so acknowledged messages may be \
             lost; restore it, or start over with another --dir",
            missing.len(),
            dir.display(),
            names(&missing)
        );
    }
    Ok(members)
}

/// The members whose data is missing although others have theirs. Each rejoins as an empty node.
pub(crate) fn missing(disk: &dyn Disk, dir: &Path, members: u16) -> Vec<String> {
    let (present, missing): (Vec<u16>, Vec<u16>) =
        (0..members).partition(|index| disk.exists(&store_dir(dir, *index)));
    if present.is_empty() { Vec::new() } else { missing.iter().map(|index| format!("n{index}")).collect() }
}

/// Writes the member file. Must be called before any node has data.
///
/// # Errors
/// On an I/O error.
pub(crate) fn record(disk: &dyn Disk, dir: &Path, members: u16) -> anyhow::Result<()> {
    if read_recorded(disk, dir)? == Some(members) {
        return Ok(());
    }
    let path = dir.join(FILE);
    let names: Vec<_> = (0..members).map(|index| format!("n{index}")).collect();
    files::replace(disk, &path, &format!("{}\n", names.join("\n")))
        .with_context(|| format!("cannot write {}", path.display()))
}

fn read_recorded(disk: &dyn Disk, dir: &Path) -> anyhow::Result<Option<u16>> {
    let path = dir.join(FILE);
    if !disk.exists(&path) {
        return Ok(None);
    }
    let text = read(disk, &path).with_context(|| format!("cannot read {}", path.display()))?;
    let count = text.lines().count() as u16;
    let is_valid =
        text.lines().enumerate().all(|(index, line)| line == format!("n{index}")) && SIZES.contains(&count);
    if !is_valid {
        bail!("{} must list either n0, n0 to n2, or n0 to n4, one per line; found {text:?}", path.display());
    }
    Ok(Some(count))
}

/// Infers the size from the property files of an older `up`, which wrote no member file.
fn count_from_conf(disk: &dyn Disk, dir: &Path) -> Option<u16> {
    let conf =
        (0..NODES_MAX).find_map(|index| read(disk, &dir.join(format!("conf/broker-n{index}.conf"))).ok())?;
    let peers = conf.lines().filter_map(|line| line.trim().strip_prefix("dLegerPeers")).next_back()?;
    let count = peers.trim_start_matches([' ', '=']).split(';').count() as u16;
    SIZES.contains(&count).then_some(count)
}

/// Reads a small text file, up to `FILE_BYTES_MAX`.
pub(crate) fn read(disk: &dyn Disk, path: &Path) -> std::io::Result<String> {
    platform::read_text(disk, path, FILE_BYTES_MAX)
}

fn store_dir(dir: &Path, index: u16) -> PathBuf {
    dir.join(format!("n{index}"))
}

fn names(nodes: &[u16]) -> String {
    let names: Vec<_> = nodes.iter().map(|index| format!("n{index}")).collect();
    names.join(" and ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use platform::OsDisk;

    struct Dir(tempfile::TempDir);

    impl Dir {
        fn with_nodes(nodes: &[u16]) -> Self {
            let dir = Self(tempfile::tempdir().unwrap());
            for index in nodes {
                OsDisk.create_dir_all(&store_dir(dir.0.path(), *index)).unwrap();
            }
            dir
        }

        fn count(&self, requested: Option<&str>) -> anyhow::Result<u16> {
            count(&OsDisk, self.0.path(), requested)
        }

        fn error(&self, requested: Option<&str>) -> String {
            self.count(requested).unwrap_err().to_string()
        }

        fn delete(&self, index: u16) {
            std::fs::remove_dir(store_dir(self.0.path(), index)).unwrap();
        }
    }

    /// Otherwise two of three directories could form a group of two, and lose acknowledged messages.
    #[test]
    fn a_deleted_directory_does_not_make_the_group_smaller() {
        let dir = Dir::with_nodes(&[]);
        record(&OsDisk, dir.0.path(), dir.count(None).unwrap()).unwrap();
        (0..3).for_each(|index| OsDisk.create_dir_all(&store_dir(dir.0.path(), index)).unwrap());
        assert_eq!(missing(&OsDisk, dir.0.path(), 3), [""; 0]);
        dir.delete(1);
        assert_eq!((dir.count(None).unwrap(), dir.count(Some("3")).unwrap()), (3, 3));
        assert_eq!(missing(&OsDisk, dir.0.path(), 3), ["n1"]);
        assert!(dir.error(Some("1")).contains("holds a group of 3, not 1"));
        dir.delete(0);
        let error = dir.error(None);
        assert!(
            error.contains("the data of 2 of 3 nodes is missing") && error.contains("(n0 and n1)"),
            "{error}"
        );
        dir.delete(2);
        assert_eq!(dir.count(None).unwrap(), 3, "no data is left, so this is a new group");
    }

    #[test]
    fn a_new_directory_gets_the_requested_size() {
        let dir = Dir::with_nodes(&[]);
        let counts = [None, Some("1"), Some("5")].map(|requested| dir.count(requested).unwrap());
        assert_eq!(counts, [3, 1, 5]);
    }

    #[test]
    fn size_is_inferred_from_property_files_without_a_member_file() {
        let dir = Dir::with_nodes(&[0, 2]);
        assert!(dir.error(None).contains("has data for n0 and n2, but the size of the group is unknown"));
        assert_eq!(dir.count(Some("3")).unwrap(), 3);
        let conf = dir.0.path().join("conf");
        OsDisk.create_dir_all(&conf).unwrap();
        let text =
            "dLegerPeers = n0-127.0.0.1:40911;n1-127.0.0.1:40912;n2-127.0.0.1:40913\ndLegerSelfId = n2\n";
        files::replace(&OsDisk, &conf.join("broker-n2.conf"), text).unwrap();
        assert_eq!(dir.count(None).unwrap(), 3);
    }

    #[test]
    fn an_invalid_member_file_is_rejected() {
        let dir = Dir::with_nodes(&[0]);
        for text in ["", "n0\nn1\n", "n1\n", "n0\nn1\nn2\nn3\n"] {
            files::replace(&OsDisk, &dir.0.path().join(FILE), text).unwrap();
            assert!(dir.error(None).contains("must list either n0"), "{text:?}");
        }
    }
}
