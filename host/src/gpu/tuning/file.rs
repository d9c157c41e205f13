//! Loads and saves a tuning table's file, which several processes and users may share.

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
        json::parse(&bytes).map_err(|error| match error {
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
        // Resolve symbolic links, so that the rename replaces a link's target and not the link.
        let path = &fs::canonicalize(&path).unwrap_or_else(|_| path.as_ref().to_owned());
        // This first check takes no lock, because a process that only needs to read the table may not be
        // allowed to create the lock file.
        if Self::load_if_present(path)?.is_some_and(|saved| saved.contains_all(self)) {
            return Ok(());
        }
        let lock_path = path.with_added_extension("lock");
        let _lock = acquire_lock(&lock_path, path)
            .map_err(|source| auxiliary_file_error(path, &lock_path, &source))?;

        // Load the file again, because another process may have saved it before we got the lock.
        let mut merged = Self::load_if_present(path)?.unwrap_or_default();
        for entry in &self.entries {
            merged.insert_entry(entry.clone());
        }
        let temp_path = path.with_added_extension("next");
        let old_metadata = fs::metadata(path).ok();
        let written = write_replacement(&temp_path, &json::serialize(&merged), old_metadata)
            .map_err(|source| auxiliary_file_error(path, &temp_path, &source));
        let rename =
            || fs::rename(&temp_path, path).map_err(|source| TableError::Io { path: path.clone(), source });
        written.and_then(|()| rename()).inspect_err(|_| {
            // Do not leave the temporary file behind. In a folder with the sticky bit, such as `/tmp`, no
            // other user could remove it, not even the table's owner.
            let _ = fs::remove_file(&temp_path);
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

/// Opens or creates the lock file, and waits for its lock. Dropping the returned file releases the lock.
fn acquire_lock(lock_path: &Path, table_path: &Path) -> io::Result<File> {
    let file = match File::create_new(lock_path) {
        Ok(new_file) => {
            // The lock file is never removed, so everyone who may use the table must be able to open it. It
            // therefore gets the table's permissions. If that fails, or the table does not exist yet, this
            // process can still lock the file.
            let _ = fs::metadata(table_path).and_then(|metadata| copy_permissions(&new_file, &metadata));
            new_file
        }
        Err(error) if error.kind() == ErrorKind::AlreadyExists => open_lock(lock_path)?,
        Err(error) => return Err(error),
    };
    file.lock()?;
    Ok(file)
}

/// Opens an existing lock file: for writing if that is permitted, and otherwise for reading.
fn open_lock(path: &Path) -> io::Result<File> {
    match File::options().write(true).open(path) {
        // The file may belong to another user. On a local file system, read access is enough to lock it.
        Err(error) if error.kind() == ErrorKind::PermissionDenied => File::open(path).or(Err(error)),
        opened => opened,
    }
}

/// Writes `text` to a new file at `path`, with the permissions of the file that it will replace, if any.
fn write_replacement(path: &Path, text: &str, old_metadata: Option<Metadata>) -> io::Result<()> {
    // A process that was killed may have left this file behind. If that process belonged to another user,
    // we may not be able to write to the file, so we remove it.
    match fs::remove_file(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let mut file = File::create_new(path)?;
    if let Some(old_metadata) = old_metadata {
        copy_permissions(&file, &old_metadata)?;
    }
    file.write_all(text.as_bytes())?;
    file.sync_all()
}

/// Gives `file` the permissions of the table's file, and on Unix also its group and owner if possible.
fn copy_permissions(file: &File, table_metadata: &Metadata) -> io::Result<()> {
    #[cfg(unix)]
    copy_ownership(file, table_metadata);
    file.set_permissions(table_metadata.permissions())
}

/// Tries to give `file` the group and owner of the table's file, so that the copied permissions apply to the
/// same users. Errors are ignored, because only a member of the group may set the group, and only root may
/// set the owner.
#[cfg(unix)]
fn copy_ownership(file: &File, table_metadata: &Metadata) {
    use std::os::unix::fs::{MetadataExt, fchown};
    let _ = fchown(file, None, Some(table_metadata.gid()));
    let _ = fchown(file, Some(table_metadata.uid()), None);
}

/// Returns the error for a failure on the table's lock file or temporary file. The message names that file.
fn auxiliary_file_error(table_path: &Path, auxiliary_path: &Path, source: &io::Error) -> TableError {
    let source = io::Error::new(source.kind(), format!("{}: {source}", auxiliary_path.display()));
    TableError::Io { path: table_path.to_owned(), source }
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
    fn invalid_file_is_reported_and_left_unchanged() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("table.json");
        assert_matches!(Table::load(&file), Err(TableError::Io { .. }));
        for (contents, message) in [
            (VERSION_1_FILE[..100].into(), "is damaged: it is not JSON"),
            ("[]".into(), "is damaged: `version`"),
            (VERSION_1_FILE.replace("[513,1024]", "[1024,513]"), "is damaged: in entry 2, `rows`"),
            (VERSION_1_FILE.replace(":132", ":-1"), "is damaged: in entry 1, `multiprocessors`"),
            (VERSION_2_FILE.replace("null", "0"), "is damaged: in entry 2, `variant`"),
            (VERSION_1_FILE.replace("\"version\": 1", "\"version\": 3"), "has version 3"),
        ] {
            fs::write(&file, &contents).unwrap();
            for error in [Table::load(&file).unwrap_err(), Table::new().save(&file).unwrap_err()] {
                assert!(error.to_string().contains(&format!("table.json {message}")), "{error}");
            }
            assert_eq!(fs::read_to_string(&file).unwrap(), contents);
        }
    }

    #[test]
    #[cfg(unix)]
    fn failed_rename_leaves_only_the_lock_file() {
        let folder = tempfile::tempdir().unwrap();
        // Renaming a file to a path that ends in a slash always fails, even for root.
        let error = parse_table(VERSION_2_FILE).save(folder.path().join("table.json/")).unwrap_err();
        assert_matches!(&error, TableError::Io { source, .. } if source.kind() == ErrorKind::NotADirectory);
        let remaining_files =
            Vec::from_iter(fs::read_dir(&folder).unwrap().map(|entry| entry.unwrap().file_name()));
        assert_eq!(remaining_files, ["table.json.lock"]);
    }

    #[test]
    #[cfg(unix)]
    fn lock_file_has_the_permissions_of_the_table() {
        use std::os::unix::fs::PermissionsExt;
        // With two modes, the test cannot pass only because the umask happens to give the expected one.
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
    fn version_1_file_is_rewritten_only_to_add_entries() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("table.json");
        fs::write(&file, VERSION_1_FILE).unwrap();
        parse_table(VERSION_1_FILE).save(&file).unwrap();
        assert_eq!(fs::read_to_string(&file).unwrap(), VERSION_1_FILE);
        assert_eq!(fs::read_dir(&folder).unwrap().count(), 1, "no lock file should have been created");

        parse_table(VERSION_2_FILE).save(&file).unwrap();
        assert_eq!(
            Table::load(&file).unwrap().entries,
            [parse_table(VERSION_1_FILE).entries, parse_table(VERSION_2_FILE).entries].concat()
        );
    }
}
