//! Saves and restores a file's mode and modification time.

use std::fs::{File, FileTimes, Metadata as FsMetadata, Permissions};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::Path;
use std::time::{Duration, SystemTime};

use twinkeep_client::file::{FileName, Metadata, Modified};

/// The mode bits that are restored. Set-user-id, set-group-id and sticky are not, because the file
/// may be untrusted.
const RESTORED_BITS: u32 = 0o777;

/// The mode bits that an encrypted file inherits from its plaintext: no execute bits.
const ENCRYPTED_BITS: u32 = 0o666;

/// Captures a file's name, mode and modification time, which are encrypted with its content.
pub(super) fn capture(path: &Path, metadata: &FsMetadata) -> Metadata {
    Metadata {
        name: path.file_name().and_then(|name| FileName::parse(name.as_bytes()).ok()),
        mode: u16::try_from(metadata.mode() & 0o7777).ok(),
        modified: Some(Modified {
            seconds: metadata.mtime(),
            nanos: u32::try_from(metadata.mtime_nsec()).unwrap_or_default(),
        }),
    }
}

/// Lets an encrypted file be read by those who could read the plaintext.
pub(super) fn set_encrypted_mode(file: &File, metadata: Option<&FsMetadata>) -> io::Result<()> {
    let mode = metadata.map_or(0o644, |metadata| metadata.mode() & ENCRYPTED_BITS);
    file.set_permissions(Permissions::from_mode(mode))
}

/// Restores a file's mode and time, if they were stored and can be set here.
pub(super) fn restore(file: &File, stored: &Metadata) -> io::Result<()> {
    // The time first: a mode without write permission would not stop it, but an order that is safe
    // costs nothing.
    if let Some(time) = stored.modified.and_then(system_time) {
        file.set_times(FileTimes::new().set_modified(time))?;
    }
    if let Some(mode) = stored.mode {
        file.set_permissions(Permissions::from_mode(u32::from(mode) & RESTORED_BITS))?;
    }
    Ok(())
}

fn system_time(Modified { seconds, nanos }: Modified) -> Option<SystemTime> {
    let whole = Duration::from_secs(seconds.unsigned_abs());
    let time = match seconds {
        0.. => SystemTime::UNIX_EPOCH.checked_add(whole),
        _ => SystemTime::UNIX_EPOCH.checked_sub(whole),
    };
    time?.checked_add(Duration::from_nanos(nanos.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mode_and_mtime_are_restored_to_the_nanosecond() {
        let folder = tempfile::tempdir().unwrap();
        let (old, new) = (folder.path().join("old"), folder.path().join("new"));
        for (seconds, nanos, mode) in [(1_800_000_000, 123_456_789, 0o640), (-86_400, 1, 0o4755)] {
            let file = File::create(&old).unwrap();
            let modified = Modified { seconds, nanos };
            let times = FileTimes::new().set_modified(system_time(modified).unwrap());
            file.set_permissions(Permissions::from_mode(mode)).unwrap();
            file.set_times(times).unwrap();
            let stored = capture(&old, &file.metadata().unwrap());
            assert_eq!(stored.modified, Some(modified));
            assert_eq!(stored.mode.map(u32::from), Some(mode));
            assert_eq!(stored.name.as_ref().unwrap().as_bytes(), b"old");

            let file = File::create(&new).unwrap();
            restore(&file, &stored).unwrap();
            let metadata = file.metadata().unwrap();
            assert_eq!((metadata.mtime(), metadata.mtime_nsec()), (seconds, i64::from(nanos)));
            assert_eq!(metadata.mode() & 0o7777, mode & 0o777, "no set-user-id");
        }
    }

    #[test]
    fn encrypted_file_is_no_more_readable_than_its_plaintext() {
        let folder = tempfile::tempdir().unwrap();
        let plain = File::create(folder.path().join("plain")).unwrap();
        let encrypted = File::create(folder.path().join("encrypted")).unwrap();
        let mode = |file: &File| file.metadata().unwrap().mode() & 0o7777;
        plain.set_permissions(Permissions::from_mode(0o750)).unwrap();
        set_encrypted_mode(&encrypted, Some(&plain.metadata().unwrap())).unwrap();
        assert_eq!(mode(&encrypted), 0o640);
        set_encrypted_mode(&encrypted, None).unwrap();
        assert_eq!(mode(&encrypted), 0o644);
    }

    #[test]
    fn unrepresentable_time_is_skipped_and_the_mode_is_still_restored() {
        let file = tempfile::tempfile().unwrap();
        let before = file.metadata().unwrap().modified().unwrap();
        let modified = Some(Modified { seconds: i64::MAX, nanos: 1_000_000_000 });
        restore(&file, &Metadata { modified, mode: Some(0o640), ..Metadata::default() }).unwrap();
        let after = file.metadata().unwrap();
        assert_eq!(after.modified().unwrap(), before);
        assert_eq!(after.mode() & 0o7777, 0o640);
    }

    /// `SystemTime` can hold these times, and the kernel clamps them to the file system's range.
    #[test]
    fn extreme_times_do_not_fail_the_restore() {
        let file = tempfile::tempfile().unwrap();
        for seconds in [i64::MIN, i64::MAX] {
            let modified = Some(Modified { seconds, nanos: 0 });
            restore(&file, &Metadata { modified, ..Metadata::default() }).unwrap();
            assert_eq!(file.metadata().unwrap().mtime().signum(), seconds.signum());
        }
    }
}
