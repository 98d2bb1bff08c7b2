//! The ids under which a data folder has registered with its cluster, which remembers the last one.
//!
//! A folder that does not know that id is an old copy: it lacks what was acknowledged since. Others
//! tell it before there is a quorum by the number of the last start that registered.

use std::{fs, io, path::Path};

use uuid::Uuid;

use crate::data_dir::identity;

/// Text: the number of the start that wrote it, then the ids, one in a line.
const FILE: &str = "millrace.registrations";
/// Ids that are kept: the last that was accepted, then those of later starts, which may have been.
const IDS_MAX: usize = 4_096;

/// Notes durably that start number `start` registers under `id`: to be called after the quorum has
/// answered and before the registration is proposed, so that starts that were refused do not count.
/// Returns the ids of earlier registrations; `None` for folders that never had this file.
///
/// # Errors
/// The system's.
pub(crate) fn begin(data_dir: &Path, start: u64, id: [u8; 16]) -> io::Result<Option<Vec<[u8; 16]>>> {
    let Some((_, earlier)) = read(data_dir) else {
        return Ok(None);
    };
    let mut ids = earlier.clone();
    if ids.len() >= IDS_MAX {
        ids.remove(1);
    }
    ids.push(id);
    write(data_dir, start, &ids)?;
    Ok(Some(earlier))
}

/// Number of the last start that has registered, or was about to; `None` for folders of a release
/// without this file, and for new ones.
#[must_use]
pub(crate) fn last_start(data_dir: &Path) -> Option<u64> {
    read(data_dir).map(|(start, _)| start)
}

/// Notes durably that the cluster has accepted the registration.
///
/// # Errors
/// The system's.
pub(crate) fn accepted(data_dir: &Path, start: u64, id: [u8; 16]) -> io::Result<()> {
    write(data_dir, start, &[id])
}

fn read(data_dir: &Path) -> Option<(u64, Vec<[u8; 16]>)> {
    let text = fs::read_to_string(data_dir.join(FILE)).ok()?;
    let mut lines = text.lines();
    let start = lines.next()?.parse().ok()?;
    let ids = lines.map(|line| Uuid::parse_str(line).map(Uuid::into_bytes));
    Some((start, ids.collect::<Result<_, _>>().ok()?))
}

fn write(data_dir: &Path, start: u64, ids: &[[u8; 16]]) -> io::Result<()> {
    let ids = ids.iter().map(|id| format!("{}\n", Uuid::from_bytes(*id)));
    let text = format!("{start}\n{}", ids.collect::<String>());
    identity::write_durably(data_dir, &data_dir.join(FILE), &text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_knows_all_ids_since_the_last_that_was_accepted() -> io::Result<()> {
        let dir = tempfile::tempdir()?;
        let dir = dir.path();
        assert_eq!(begin(dir, 1, [1; 16])?, None);
        accepted(dir, 1, [1; 16])?;
        assert_eq!(begin(dir, 2, [2; 16])?, Some(vec![[1; 16]]));
        assert_eq!(begin(dir, 3, [3; 16])?, Some(vec![[1; 16], [2; 16]]));
        accepted(dir, 3, [3; 16])?;
        assert_eq!(begin(dir, 4, [4; 16])?, Some(vec![[3; 16]]));
        assert_eq!(
            begin(dir, 6, [6; 16])?,
            Some(vec![[3; 16], [4; 16]]),
            "start 5 did not register"
        );
        assert_eq!(last_start(dir), Some(6));
        write(dir, 4, &vec![[3; 16]; IDS_MAX])?;
        begin(dir, 5, [5; 16])?;
        let ids = begin(dir, 6, [6; 16])?.expect("none is missing");
        assert_eq!((ids.len(), ids[IDS_MAX - 1]), (IDS_MAX, [5; 16]));
        Ok(())
    }
}
