//! A table in a file that several processes share.

use super::Table;
use super::json::{self, ParseError};
use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};

/// An error from loading or saving a tuning table. The file is left unchanged.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TableError {
    /// The file could not be read or written.
    #[error("the tuning table {} cannot be read or written: {source}", path.display())]
    Io {
        /// The path of the table.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The file is not a valid tuning table.
    #[error("the tuning table {} is damaged: {reason}; delete it and tune again", path.display())]
    Damaged {
        /// The path of the table.
        path: PathBuf,
        /// What is wrong with the file.
        reason: String,
    },
    /// The file was written by a newer version of this library.
    #[error("the tuning table {} has version {found}, and this library reads versions up to {supported}", path.display())]
    NewerVersion {
        /// The path of the table.
        path: PathBuf,
        /// The format version of the file.
        found: u64,
        /// The newest format version that this library can read.
        supported: u64,
    },
}

impl Table {
    /// Loads a table that was written by [`save`](Self::save). An empty file gives an empty table.
    ///
    /// # Errors
    ///
    /// Returns a [`TableError`]. A missing file is reported as [`TableError::Io`].
    pub fn load(path: impl AsRef<Path>) -> Result<Self, TableError> {
        let path = path.as_ref().to_owned();
        let bytes = match fs::read(&path) {
            Ok(bytes) => bytes,
            Err(source) => return Err(TableError::Io { path, source }),
        };
        json::parse(&bytes).map_err(|fault| match fault {
            ParseError::Damaged(reason) => TableError::Damaged { path, reason },
            ParseError::NewerVersion(found) => {
                TableError::NewerVersion { path, found, supported: json::VERSION }
            }
        })
    }

    /// Merges this table into the file at `path`, and creates the file if it does not exist.
    ///
    /// If the file already has an entry for the same class, GPU and kernel build, this table's entry replaces
    /// it. If the file already contains all entries, nothing is written.
    ///
    /// Several processes may save and load the same file concurrently. Each writer locks `PATH.lock`, writes
    /// `PATH.next`, and then atomically renames that file to `PATH`. The file keeps its permissions.
    ///
    /// # Errors
    ///
    /// Returns a [`TableError`], which names the lock file or the temporary file if the problem is with one
    /// of those. An existing file that cannot be loaded is never overwritten.
    pub fn save(&self, path: impl AsRef<Path>) -> Result<(), TableError> {
        // A link is followed, and not replaced.
        let path = &fs::canonicalize(&path).unwrap_or_else(|_| path.as_ref().to_owned());
        // Without the lock, which a reader may have no right to make.
        if Self::load_if_present(path)?.is_some_and(|saved| saved.contains_all(self)) {
            return Ok(());
        }
        let lock_path = path.with_added_extension("lock");
        let _lock = acquire_lock(&lock_path, path)
            .map_err(|source| auxiliary_file_error(path, &lock_path, &source))?;

        // Another writer may have come first.
        let mut all = Self::load_if_present(path)?.unwrap_or_default();
        for entry in &self.entries {
            all.insert_entry(entry.clone());
        }
        let next = path.with_added_extension("next");
        let before = fs::metadata(path).ok();
        let written = write_replacement(&next, &json::serialize(&all), before)
            .map_err(|source| auxiliary_file_error(path, &next, &source));
        let renamed =
            || fs::rename(&next, path).map_err(|source| TableError::Io { path: path.clone(), source });
        written.and_then(|()| renamed()).inspect_err(|_| {
            // In a folder such as `/tmp` no other user could remove it, not even the table's owner.
            let _ = fs::remove_file(&next);
        })
    }

    fn load_if_present(path: &Path) -> Result<Option<Self>, TableError> {
        match Self::load(path) {
            Err(TableError::Io { source, .. }) if source.kind() == ErrorKind::NotFound => Ok(None),
            loaded => loaded.map(Some),
        }
    }

    fn contains_all(&self, other: &Self) -> bool {
        other.entries.iter().all(|entry| self.entries.contains(entry))
    }
}

/// Waits for the lock, which is held until the file is dropped.
fn acquire_lock(path: &Path, table: &Path) -> io::Result<File> {
    let file = match File::create_new(path) {
        Ok(new) => {
            // The file stays, so whoever may use the table must be able to open it. It locks in any case.
            let _ = fs::metadata(table).and_then(|table| copy_permissions(&new, &table));
            new
        }
        Err(error) if error.kind() == ErrorKind::AlreadyExists => open_lock(path)?,
        Err(error) => return Err(error),
    };
    file.lock()?;
    Ok(file)
}

fn open_lock(path: &Path) -> io::Result<File> {
    match File::options().write(true).open(path) {
        // It may be another user's. A local file system locks a file that is open for reading, too.
        Err(refusal) if refusal.kind() == ErrorKind::PermissionDenied => File::open(path).or(Err(refusal)),
        opened => opened,
    }
}

/// Makes a file with the permissions of the one that it is to replace.
fn write_replacement(path: &Path, text: &str, replaced: Option<Metadata>) -> io::Result<()> {
    // A writer that was killed may have left one, which only its user could write.
    match fs::remove_file(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let mut file = File::create_new(path)?;
    if let Some(replaced) = replaced {
        copy_permissions(&file, &replaced)?;
    }
    file.write_all(text.as_bytes())?;
    file.sync_all()
}

/// Gives a file the permissions of a table.
fn copy_permissions(file: &File, table: &Metadata) -> io::Result<()> {
    #[cfg(unix)]
    copy_ownership(file, table);
    file.set_permissions(table.permissions())
}

/// Permissions mean the same only for the same owners. The system lets members keep the group, and only root
/// the user, so a refusal is no error.
#[cfg(unix)]
fn copy_ownership(file: &File, replaced: &Metadata) {
    use std::os::unix::fs::{MetadataExt, fchown};
    let _ = fchown(file, None, Some(replaced.gid()));
    let _ = fchown(file, Some(replaced.uid()), None);
}

/// The error for a file beside the table.
fn auxiliary_file_error(table: &Path, beside: &Path, source: &io::Error) -> TableError {
    let source = io::Error::new(source.kind(), format!("{}: {source}", beside.display()));
    TableError::Io { path: table.to_owned(), source }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::assert_matches;

    const VERSION_1_FILE: &str = include_str!("../../../tests/fixtures/tuning-1.json");
    const VERSION_2_FILE: &str = include_str!("../../../tests/fixtures/tuning-2.json");

    fn parse_table(text: &str) -> Table {
        json::parse(text.as_bytes()).unwrap()
    }

    #[test]
    fn a_file_that_is_no_table_is_named_and_kept() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("table.json");
        assert_matches!(Table::load(&file), Err(TableError::Io { .. }));
        for (damaged, why) in [
            (VERSION_1_FILE[..100].into(), "is damaged: it is not JSON"),
            ("[]".into(), "is damaged: `version`"),
            (VERSION_1_FILE.replace("[513,1024]", "[1024,513]"), "is damaged: in entry 2, `rows`"),
            (VERSION_1_FILE.replace(":132", ":-1"), "is damaged: in entry 1, `multiprocessors`"),
            (VERSION_2_FILE.replace("null", "0"), "is damaged: in entry 2, `variant`"),
            (VERSION_1_FILE.replace("\"version\": 1", "\"version\": 3"), "has version 3"),
        ] {
            fs::write(&file, &damaged).unwrap();
            for error in [Table::load(&file).unwrap_err(), Table::new().save(&file).unwrap_err()] {
                assert!(error.to_string().contains(&format!("table.json {why}")), "{error}");
            }
            assert_eq!(fs::read_to_string(&file).unwrap(), damaged);
        }
    }

    #[test]
    #[cfg(unix)]
    fn a_save_whose_rename_fails_leaves_only_the_lock() {
        let folder = tempfile::tempdir().unwrap();
        // No file can get a name that ends in a slash, not even by root.
        let error = parse_table(VERSION_2_FILE).save(folder.path().join("table.json/")).unwrap_err();
        assert_matches!(&error, TableError::Io { source, .. } if source.kind() == ErrorKind::NotADirectory);
        let left = Vec::from_iter(fs::read_dir(&folder).unwrap().map(|entry| entry.unwrap().file_name()));
        assert_eq!(left, ["table.json.lock"]);
    }

    #[test]
    #[cfg(unix)]
    fn the_lock_is_open_to_all_who_may_use_the_table() {
        use std::os::unix::fs::PermissionsExt;
        // No mask gives a new file both modes.
        for mode in [0o666, 0o640] {
            let folder = tempfile::tempdir().unwrap();
            let file = folder.path().join("table.json");
            File::create(&file).unwrap().set_permissions(fs::Permissions::from_mode(mode)).unwrap();
            parse_table(VERSION_2_FILE).save(&file).unwrap();
            let lock = fs::metadata(folder.path().join("table.json.lock")).unwrap();
            assert_eq!(lock.permissions().mode() & 0o777, mode);
        }
    }

    #[test]
    fn an_empty_file_is_an_empty_table() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("table.json");
        for empty in ["", "\n"] {
            fs::write(&file, empty).unwrap();
            assert_eq!(Table::load(&file).unwrap(), Table::new());
            parse_table(VERSION_2_FILE).save(&file).unwrap();
            assert_eq!(fs::read_to_string(&file).unwrap(), VERSION_2_FILE);
        }
    }

    #[test]
    fn a_file_of_version_1_is_rewritten_only_for_a_new_entry_and_loses_none() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("table.json");
        fs::write(&file, VERSION_1_FILE).unwrap();
        parse_table(VERSION_1_FILE).save(&file).unwrap();
        assert_eq!(fs::read_to_string(&file).unwrap(), VERSION_1_FILE);
        assert_eq!(fs::read_dir(&folder).unwrap().count(), 1, "there is no lock file");

        parse_table(VERSION_2_FILE).save(&file).unwrap();
        assert_eq!(
            Table::load(&file).unwrap().entries,
            [parse_table(VERSION_1_FILE).entries, parse_table(VERSION_2_FILE).entries].concat()
        );
    }
}
